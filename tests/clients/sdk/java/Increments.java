import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.LockSupport;
import javax.sql.DataSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.DefaultTransactionStatus;
import resplock.LockClient;

/**
 * Prints how many concurrent increments survive with the lock inside a transaction, with it
 * outside, and with the classes from docs/java.md.
 */
@EnableTransactionManagement
class Increments {
  private static final int COUNT = 40;

  /** Fences only its write, so that nothing but the order of lock and commit protects its read. */
  static class WriteFence {
    private final JdbcTemplate jdbc;
    private final LockClient locks;

    WriteFence(JdbcTemplate jdbc, LockClient locks) {
      this.jdbc = jdbc;
      this.locks = locks;
    }

    @Transactional
    public void lockAndIncrement() throws InterruptedException {
      locks.runWithLock("counters/1", lock -> increment(lock.fencingToken()));
    }

    @Transactional
    public void increment(long token) {
      long total = jdbc.queryForObject("SELECT total FROM counters", Long.class);
      jdbc.update(
          "UPDATE counters SET total = ?, fence = ? WHERE fence <= ?", total + 1, token, token);
    }
  }

  private interface Increment {
    void run() throws InterruptedException;
  }

  @Bean
  DataSource database() {
    return new DriverManagerDataSource("jdbc:h2:mem:shop;DB_CLOSE_DELAY=-1;LOCK_TIMEOUT=60000");
  }

  /** A commit takes 50 ms, as on a database that syncs to a replica. */
  @Bean
  PlatformTransactionManager transactions(DataSource database) {
    return new DataSourceTransactionManager(database) {
      @Override
      protected void doCommit(DefaultTransactionStatus status) {
        LockSupport.parkNanos(50_000_000);
        super.doCommit(status);
      }
    };
  }

  @Bean
  JdbcTemplate jdbc(DataSource database) {
    var jdbc = new JdbcTemplate(database);
    jdbc.execute("CREATE TABLE counters (id BIGINT PRIMARY KEY, total BIGINT, fence BIGINT)");
    jdbc.execute("INSERT INTO counters VALUES (1, 0, 0)");
    return jdbc;
  }

  private static void count(String name, JdbcTemplate jdbc, Increment increment) throws Exception {
    jdbc.execute("UPDATE counters SET total = 0");
    Callable<Void> task =
        () -> {
          increment.run();
          return null;
        };
    var threads = Executors.newFixedThreadPool(4);
    try {
      for (var result : threads.invokeAll(Collections.nCopies(COUNT, task))) {
        result.get();
      }
    } finally {
      threads.shutdown();
    }
    long total = jdbc.queryForObject("SELECT total FROM counters", Long.class);
    System.out.println(name + " lost " + (COUNT - total));
  }

  public static void main(String[] arguments) throws Exception {
    try (var beans =
        new AnnotationConfigApplicationContext(
            Increments.class,
            LockConfiguration.class,
            WriteFence.class,
            Counters.class,
            CounterService.class)) {
      var jdbc = beans.getBean(JdbcTemplate.class);
      var locks = beans.getBean(LockClient.class);
      var control = beans.getBean(WriteFence.class);
      count("inside", jdbc, control::lockAndIncrement);
      count(
          "outside",
          jdbc,
          () -> locks.runWithLock("counters/1", lock -> control.increment(lock.fencingToken())));
      count("documented", jdbc, () -> beans.getBean(CounterService.class).increment(1));
      try {
        beans.getBean(Counters.class).increment(1, 1);
      } catch (IllegalStateException e) {
        System.out.println("stale token: " + e.getMessage());
      }
    }
  }
}
