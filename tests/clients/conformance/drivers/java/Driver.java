import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.annotations.SerializedName;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import resplock.ClientClosedException;
import resplock.ClusterUnavailableException;
import resplock.CommandRejectedException;
import resplock.Credentials;
import resplock.HeldLock;
import resplock.LockClient;
import resplock.LockHeldException;
import resplock.LockLostException;
import resplock.LockOptions;
import resplock.ReleaseFailedException;

/**
 * The conformance driver for sdk/java. See tests/clients/conformance/README.md for the protocol.
 */
final class Driver {
  private static final Gson JSON =
      new GsonBuilder()
          .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
          .create();
  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
  private static final Map<Integer, Job> jobs = new ConcurrentHashMap<>();
  private static Settings settings;
  private static LockClient client;

  record Login(String username, String password) {}

  record Settings(
      List<String> urls,
      String caFile,
      String certFile,
      String keyFile,
      String credentialsFile,
      boolean preferLeader,
      Map<String, List<String>> hosts) {
    LockClient connect() {
      LockClient.Builder builder = LockClient.builder().urls(urls);
      if (preferLeader) {
        builder.preferLeader(true);
      }
      if (caFile != null) {
        builder.trustedCertificates(Path.of(caFile));
      }
      if (certFile != null) {
        builder.clientCertificate(Path.of(certFile), Path.of(keyFile));
      }
      if (credentialsFile != null) {
        builder.credentials(() -> {
          Login login = JSON.fromJson(Files.readString(Path.of(credentialsFile)), Login.class);
          return new Credentials(login.username, login.password);
        });
      }
      return builder.build();
    }

    void installHosts() throws IOException {
      var lines = new ArrayList<String>();
      hosts.forEach((name, addresses) -> addresses.forEach(each -> lines.add(each + " " + name)));
      Path file = Files.write(Files.createTempFile("hosts", ""), lines);
      System.setProperty("jdk.net.hosts.file", file.toString());
    }
  }

  static final class Request {
    String op, name, clients;
    int id, limit, priority, count, tasks, keys, blockMs, atLeastMs;
    Long ttlMs, waitMs, delayMs, maxHoldMs;
    boolean shared, slot, unscoped;
    Map<String, String> metadata = Map.of();

    @SerializedName("try")
    boolean isTry;

    LockOptions options() {
      var builder = LockOptions.builder().priority(priority).minHold(Duration.ofMillis(atLeastMs));
      Optional.ofNullable(ttlMs).map(Duration::ofMillis).ifPresent(builder::ttl);
      Optional.ofNullable(waitMs).map(Duration::ofMillis).ifPresent(builder::maxWait);
      Optional.ofNullable(delayMs).map(Duration::ofMillis).ifPresent(builder::lockDelay);
      Optional.ofNullable(maxHoldMs).map(Duration::ofMillis).ifPresent(builder::maxHold);
      metadata.forEach(builder::metadata);
      if (isTry) {
        builder.maxWait(Duration.ZERO);
      }
      if (shared) {
        builder.shared();
      }
      if (limit != 0) {
        builder.semaphore(limit);
      }
      if (slot) {
        builder.assignSlot();
      }
      return builder.build();
    }
  }

  interface Action {
    void run() throws Exception;
  }

  static final class Job {
    final CompletableFuture<Void> finished = new CompletableFuture<>();
    final Request request;
    final Thread thread;
    volatile HeldLock lock;

    Job(Request request) {
      this.request = request;
      thread = reporting(request, this::run);
    }

    void run() throws Exception {
      if (request.unscoped) {
        announce(client.acquire(request.name, request.options()));
      } else {
        client.runWithLock(request.name, request.options(), this::work);
      }
    }

    void work(HeldLock held) throws ExecutionException {
      announce(held);
      try {
        finished.get();
      } catch (InterruptedException e) {
        emit("stopping", request, Map.of());
        finished.join();
      }
    }

    void announce(HeldLock held) {
      lock = held;
      String token = Long.toString(held.fencingToken());
      emit(
          "started",
          request,
          request.slot ? Map.of("token", token, "slot", held.slot()) : Map.of("token", token));
    }
  }

  public static void main(String[] arguments) throws Exception {
    // An internal error of the SDK must fail the scenario.
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      System.exit(1);
    });
    settings = JSON.fromJson(arguments[0], Settings.class);
    if (settings.hosts != null) {
      settings.installHosts();
    }
    client = settings.connect();
    OUT.println("{\"event\": \"ready\"}");
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      handle(JSON.fromJson(line, Request.class));
    }
    client.close();
  }

  private static void handle(Request request) throws InterruptedException {
    Optional<Job> running = Optional.ofNullable(jobs.get(request.id));
    switch (request.op) {
      case "lock" -> jobs.computeIfAbsent(request.id, id -> new Job(request)).thread.start();
      case "finish" -> running.ifPresent(job -> job.finished.complete(null));
      case "cancel" -> running.ifPresent(job -> job.thread.interrupt());
      case "check" -> {
        Thread.sleep(request.blockMs);
        emit("checked", request, Map.of("lost", !running.orElseThrow().lock.isHeld()));
      }
      case "cycles" -> reporting(request, () -> runCycles(request)).start();
      case "stats" -> {
        System.gc();
        long heapBytes = Runtime.getRuntime().totalMemory() - Runtime.getRuntime().freeMemory();
        emit("stats", request, Map.of("tasks", Thread.activeCount(), "heap_bytes", heapBytes));
      }
      case "close" -> reporting(request, client::close).start();
      default -> throw new IllegalArgumentException("unknown op " + request.op);
    }
  }

  private static void runCycles(Request request) throws Exception {
    List<Callable<Void>> tasks =
        IntStream.range(0, request.tasks)
            .<Callable<Void>>mapToObj(first -> () -> runShare(request, first))
            .toList();
    ExecutorService threads = Executors.newCachedThreadPool();
    try {
      for (Future<Void> task : threads.invokeAll(tasks)) {
        task.get();
      }
    } catch (ExecutionException e) {
      throw (Exception) e.getCause();
    } finally {
      threads.shutdown();
    }
  }

  private static Void runShare(Request request, int first) throws InterruptedException {
    for (int n = first; n < request.count; n += request.tasks) {
      LockClient used = request.clients == null ? client : settings.connect();
      used.runWithLock(request.name + "/" + n % request.keys, request.options(), lock -> {});
      if ("closed".equals(request.clients)) {
        used.close();
      }
    }
    return null;
  }

  /** Returns a thread that runs the action, and then writes {@code done}. */
  private static Thread reporting(Request request, Action action) {
    return new Thread(() -> {
      var fields = new HashMap<String, String>();
      try {
        action.run();
      } catch (Exception e) {
        fields.putAll(describe(e));
        fields.put("message", e.toString());
      }
      jobs.remove(request.id);
      emit("done", request, fields);
    });
  }

  private static Map<String, String> describe(Exception error) {
    if (error instanceof LockLostException) {
      return Map.of("error", "lost", "cause", error.getCause().toString());
    } else if (error instanceof ClusterUnavailableException
        || error instanceof ReleaseFailedException) {
      return Map.of("error", "unavailable", "cause", error.getCause().toString());
    } else if (error instanceof LockHeldException held) {
      return Map.of("error", "held", "holder", held.holder().orElse(""));
    } else if (error instanceof CommandRejectedException rejection) {
      return Map.of("error", "rejected", "code", rejection.code());
    } else if (error instanceof ClientClosedException) {
      return Map.of("error", "closed");
    }
    return Map.of("error", error instanceof InterruptedException ? "canceled" : "other");
  }

  private static void emit(String name, Request request, Map<String, ?> fields) {
    var event = new HashMap<String, Object>(fields);
    event.put("event", name);
    event.put("id", request.id);
    OUT.println(JSON.toJson(event));
  }
}
