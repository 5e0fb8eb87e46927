package org.testcontainers.containers;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.redisson.RedisDockerTest;

/**
 * Takes the place of a container with a Redis of its own: an address that leads to the tested server.
 *
 * <p>After {@code stop} nobody listens there, and connections have ended.
 */
public class GenericContainer<SELF> {
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private ServerSocket listener;
    private int port;

    public void start() {
        try {
            listener = new ServerSocket();
            listener.setReuseAddress(true);
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), port));
            port = listener.getLocalPort();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        inBackground(this::accept);
    }

    public void stop() {
        close(listener);
        sockets.forEach(GenericContainer::close);
        sockets.clear();
    }

    public Integer getFirstMappedPort() {
        return port;
    }

    private void accept() throws IOException {
        ServerSocket mine = listener;
        while (true) {
            Socket client = mine.accept();
            Socket server = new Socket(RedisDockerTest.SERVER.getHost(), RedisDockerTest.SERVER.getPort());
            inBackground(() -> pass(client, server));
            inBackground(() -> pass(server, client));
        }
    }

    private void pass(Socket from, Socket to) throws IOException {
        sockets.add(from);
        from.setTcpNoDelay(true);
        byte[] bytes = new byte[64 * 1024];
        try (from; to; InputStream input = from.getInputStream()) {
            for (int count; (count = input.read(bytes)) >= 0; ) {
                to.getOutputStream().write(bytes, 0, count);
            }
        } finally {
            sockets.remove(from);
        }
    }

    private interface Work {
        void run() throws IOException;
    }

    private static void inBackground(Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (IOException error) {
                // The connection or the listener was closed.
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    private static void close(AutoCloseable socket) {
        try {
            socket.close();
        } catch (Exception error) {
            // It was closed already.
        }
    }
}
