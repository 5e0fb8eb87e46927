import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Lock;
import java.util.function.Supplier;
import org.redisson.Redisson;
import org.redisson.config.Config;
import resplock.LockClient;

/**
 * The driver for both Java libraries. Its first argument is "resplock" or "redisson", and
 * __init__.py describes the rest of the interface.
 */
final class Cycles {
  private static final ExecutorService THREADS = Executors.newCachedThreadPool();
  private static final Map<Integer, Client> clients = new HashMap<>();

  interface Client {
    Lock getLock(String name);
  }

  public static void main(String[] words) throws Exception {
    // Redisson's threads would keep the process alive after an error.
    Thread.currentThread()
        .setUncaughtExceptionHandler((thread, error) -> {
          error.printStackTrace();
          System.exit(1);
        });
    Supplier<Client> library = library(words[0], words[1], words[2], words[3], words[4]);
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      String[] fields = line.split(" ");
      long end = System.nanoTime() + (long) (Double.parseDouble(fields[2]) * 1e9);
      run(library, words[5], Integer.parseInt(fields[0]), Boolean.parseBoolean(fields[1]), end);
    }
    System.exit(0);
  }

  private static Supplier<Client> library(
      String name, String address, String caFile, String user, String password) throws Exception {
    if (name.equals("redisson")) {
      Config config = RedissonDriver.config(address, caFile, user, password, THREADS);
      // Otherwise, the pool would shrink during the other libraries' turns.
      config.useSingleServer().setIdleConnectionTimeout(3_600_000);
      config.useSingleServer().setTimeout(30_000); // a cold JVM on a busy machine needs over 3 s
      return () -> Redisson.create(config)::getLock;
    }
    String url = "rediss://%s:%s@%s".formatted(user, password, address);
    var builder = LockClient.builder().urls(url).trustedCertificates(Path.of(caFile));
    return () -> builder.build()::reentrantLock;
  }

  private static void run(
      Supplier<Client> library, String key, int threads, boolean isHot, long end) throws Exception {
    var cycles = new AtomicLong();
    var handoffs = new AtomicLong();
    var holder = new AtomicReference<Lock>();
    var tasks = new ArrayList<Future<?>>();
    for (int i = 0; i < threads; i++) {
      Client client = clients.computeIfAbsent(isHot ? i : 0, index -> library.get());
      Lock lock = client.getLock(isHot ? key : key + i);
      tasks.add(
          THREADS.submit(() -> {
            do {
              lock.lock();
              cycles.incrementAndGet();
              if (holder.getAndSet(lock) != lock) {
                handoffs.incrementAndGet();
              }
              lock.unlock();
            } while (System.nanoTime() - end < 0);
          }));
    }
    for (Future<?> task : tasks) {
      task.get();
    }
    System.out.println(cycles + " " + handoffs);
  }
}
