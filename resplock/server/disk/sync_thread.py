"""A thread that runs one sync at a time, so that the event loop can work meanwhile.

I/O layer. Only the thread that writes the log may call the methods. Unlike an executor, it hands the GIL to
the sync before the caller continues: compiled code keeps the GIL, so the sync would start only after a turn.
"""

import threading
from collections.abc import Callable
from queue import SimpleQueue
from typing import final

type _Callback = Callable[[], None]


@final
class SyncThread:
    """Each `start` must be followed by one `wait`."""

    def __init__(self) -> None:
        self._jobs: SimpleQueue[tuple[_Callback, _Callback] | None] = SimpleQueue()
        self._started: SimpleQueue[None] = SimpleQueue()
        self._outcomes: SimpleQueue[Exception | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="resplock-sync", daemon=True)
        # Now, because a process that has reached its limit of threads must still be able to sync.
        self._thread.start()

    def start(self, sync: _Callback, on_done: _Callback) -> None:
        """Call `sync` and then `on_done`, both in the thread."""
        self._jobs.put((sync, on_done))
        self._started.get()

    def wait(self) -> None:
        """Wait until `sync` has returned, and raise its error if it has failed."""
        error = self._outcomes.get()
        if error is not None:
            raise error

    def close(self) -> None:
        """End the thread, after any running sync."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            sync, on_done = job
            self._started.put(None)
            try:
                sync()
            except Exception as error:  # noqa: BLE001 - `wait` raises it
                self._outcomes.put(error)
            else:
                self._outcomes.put(None)
            on_done()
