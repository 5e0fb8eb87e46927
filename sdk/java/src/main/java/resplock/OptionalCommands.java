package resplock;

import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/**
 * A connection's postponed LOCK.WATCH, LOCK.UNWATCH and HELLO commands, on which no lock depends.
 *
 * <p>The server pipelines writes, but runs such a command only after the earlier ones have
 * committed, and a renewal behind it waits too. So they are postponed until the connection has no
 * command in flight, when they cost nothing. A busy connection may never get there, and sends them
 * after a reply that was fast enough for every lock's TTL.
 */
final class OptionalCommands {
  private OptionalCommands() {}

  /** Returns one command for each name. The caller must send them now. */
  static Iterable<? extends Connection.Command> merge(Set<Connection.Command> postponed) {
    // In this order, LOCK.UNWATCH makes room for LOCK.WATCH, and cannot end a repeated watch.
    Map<String, Merged> byName = new TreeMap<>();
    for (Connection.Command command : postponed) {
      List<String> words = command.onSend(Time.now());
      Merged merged = byName.computeIfAbsent(words.getFirst(), Merged::new);
      merged.parts.add(command);
      merged.arguments.add(words.get(1));
    }
    return byName.values();
  }

  private static final class Merged extends Connection.Command {
    final List<Connection.Command> parts = new ArrayList<>();
    final Set<String> arguments = new LinkedHashSet<>();
    private final String name;

    Merged(String name) {
      super(Connection.Priority.OPTIONAL);
      this.name = name;
    }

    @Override
    List<String> onSend(long now) {
      var words = new ArrayList<>(List.of(name));
      words.addAll(arguments);
      return words;
    }

    @Override
    void onOutcome(Outcome outcome) {
      parts.forEach(part -> part.onOutcome(outcome));
    }
  }
}
