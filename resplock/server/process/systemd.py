"""Notify systemd, if it runs this process; see sd_notify(3). I/O layer."""

import os
import socket

import structlog

logger = structlog.get_logger()

_SHUTDOWN_S = 90
"""The time for the shutdown itself, which is systemd's default timeout."""


def extend_stop_timeout(delay_s: int) -> None:
    """Keep systemd from killing this process while it delays its shutdown by up to `delay_s`."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address.startswith(("/", "@")):
        return
    if address.startswith("@"):  # Linux's abstract namespace
        address = "\0" + address[1:]
    message = f"EXTEND_TIMEOUT_USEC={(delay_s + _SHUTDOWN_S) * 1_000_000}"
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
            channel.setblocking(False)
            channel.sendto(message.encode(), address)
    except OSError as error:
        logger.warning(
            "failed to extend systemd's stop timeout: set TimeoutStopSec above --stop-wait",
            reason=str(error),
        )
