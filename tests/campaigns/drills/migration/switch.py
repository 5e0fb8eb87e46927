"""An address that can be switched like a DNS name: TLS passes through, and open connections stay."""

import select
import socket
import socketserver
import threading
from contextlib import suppress


class Switch(socketserver.ThreadingTCPServer):
    """Forwards each new connection from `port` to the loopback port `target`, during a `with` block."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, target: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port: int = self.server_address[1]
        self.target = target

    def __enter__(self) -> Switch:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as server:
            other = {request: server, server: request}
            for side in other:
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                for side in select.select(list(other), [], [])[0]:
                    if not (data := side.recv(1 << 16)):
                        return
                    other[side].sendall(data)
