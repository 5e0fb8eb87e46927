"""A background load that repeats one command at a fixed rate."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.framework.process import ServerProcess

_INTERVAL_S = 0.01
_PIPELINE_MAX = 500


@contextmanager
def steady_load(server: ServerProcess, per_s: int, *words: object) -> Iterator[None]:
    """Send a command `per_s` times per second during the block. Slow replies make the pipelines deeper."""
    stopped = threading.Event()

    def send() -> None:
        started, sent = time.monotonic(), 0
        with server.wire() as wire:
            while not stopped.wait(_INTERVAL_S):
                due = min(int((time.monotonic() - started) * per_s) - sent, _PIPELINE_MAX)
                wire.pipeline(*[words] * due)
                sent += due

    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(send)
        try:
            yield
        finally:
            stopped.set()
        sending.result()
