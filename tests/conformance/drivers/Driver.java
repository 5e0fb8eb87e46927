// The driver for examples/Lock.java. A cancellation or a timeout interrupts the main thread.

import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import redis.clients.jedis.HostAndPort;
import sun.misc.Signal;

public final class Driver {
    public static void main(String[] args) throws ExecutionException {
        Thread main = Thread.currentThread();
        Signal.handle(new Signal("TERM"), signal -> main.interrupt());
        int timeoutMs = Integer.parseInt(args[2]);
        if (timeoutMs > 0) {
            CompletableFuture.delayedExecutor(timeoutMs, TimeUnit.MILLISECONDS).execute(main::interrupt);
        }
        List<HostAndPort> nodes = Arrays.stream(args).skip(3).map(HostAndPort::from).toList();
        try (Lock lock = new Lock(nodes, args[0], Integer.parseInt(args[1]))) {
            work(lock.token);
        } catch (Lock.LostException lost) {
            System.exit(123);
        } catch (InterruptedException canceled) {
            System.exit(124);
        }
    }

    private static void work(long token) throws ExecutionException {
        CompletableFuture<Void> ended = CompletableFuture.runAsync(Driver::readInput);
        System.out.println("started " + token);
        try {
            ended.get();
        } catch (InterruptedException interrupted) {
            System.out.println("stopping");
            ended.join();
            Thread.currentThread().interrupt(); // the convention for code that does not rethrow
        }
    }

    private static void readInput() {
        try {
            System.in.readAllBytes();
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }
}
