"""The console's listening socket."""

import socket

from resplock.console.listener import bind


def test_wildcard_accepts_every_address_family() -> None:
    with bind("*", 0) as listener:
        for host in ("127.0.0.1", "::1") if socket.has_dualstack_ipv6() else ("127.0.0.1",):
            with socket.create_connection((host, listener.getsockname()[1])):
                accepted, (peer, *_) = listener.accept()
                accepted.close()
                assert peer.endswith(host)
