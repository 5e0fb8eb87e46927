"""Report to a holder that other clients are waiting for its lock. Pure: see `effects`.

The grant includes the number of waiters. LOCK.RENEW does not, so the monitor polls with LOCK.GET at the pace
of the renewals. It uses the connection for watches while that is open, so that it does not delay them.
"""

from collections.abc import Callable

from resplock.client.protocol import logs
from resplock.client.protocol.background import Cancellable, Scheduler
from resplock.client.protocol.commands import Name, fields
from resplock.client.protocol.effects import REPLY_TIMEOUT_S, Send, Steps
from resplock.client.protocol.hold import Hold
from resplock.client.protocol.retries import COMMAND_ERRORS, ErrorKind, classify, unwrap

type ContendedCallback = Callable[[int], object]


class ContentionMonitor:
    """Polls the queue of one hold, and notifies each callback once per period of contention.

    Thread-safe without a mutex, like `HoldTimer`.
    """

    def __init__(
        self,
        hold: Hold,
        names: tuple[Name, ...],
        scheduler: Scheduler,
        callbacks: list[ContendedCallback],
    ) -> None:
        """Create a stopped monitor. `callbacks` is the lock's own list, which may still grow."""
        self._hold = hold
        self._names = names
        self._scheduler = scheduler
        self._callbacks = callbacks
        self._notified: dict[int, object] = {}
        """The indexes of the callbacks that were notified since the queue was last seen empty."""
        self._pending: Cancellable | None = None
        """The timer of the next poll, or the poll in progress."""
        self._is_denied = False
        """Whether LOCK.GET was rejected permanently, for example by an ACL. Polling then stops."""

    def start(self) -> None:
        """Notify the callbacks of any known waiters, and start polling. Call this once."""
        self.notify()
        self._schedule()

    def stop(self) -> None:
        """Cancel the next poll. Call this after the hold has ended."""
        if self._pending is not None:
            self._pending.cancel()

    def notify(self) -> None:
        """Report any known waiters to the callbacks that have not been notified yet."""
        if (waiters := self._hold.waiters) and self._hold.is_held:
            me, claim = object(), self._notified.setdefault
            new = [each for index, each in enumerate(self._callbacks) if claim(index, me) is me]
            self._scheduler.run_callbacks(new, waiters)

    def _schedule(self) -> None:
        if not self._is_denied and self._hold.is_held:
            when = self._scheduler.clock() + self._hold.check_interval_s
            self._pending = self._scheduler.call_at(when, self._start_poll)

    def _start_poll(self) -> None:
        if self._hold.is_held:
            self._pending = self._scheduler.start_task(self._poll(), self._schedule)

    def _poll(self) -> Steps[None]:
        """Read the length of the longest queue. After a transient error, wait for the next poll."""
        waiters = 0
        try:
            for name in self._names:
                reply = yield Send(("LOCK.GET", name), REPLY_TIMEOUT_S, is_poll=True)
                waiters = max(waiters, 0 if reply is None else int(fields(reply)["waiter_count"]))
        except RuntimeError:  # no thread could be started for a connection
            return
        except COMMAND_ERRORS as error:
            if classify(error) is ErrorKind.FINAL:
                self._is_denied = True
                logs.warn("cannot check lock %r for waiters: %s", self._hold.title, unwrap(error))
            return
        self._hold.waiters = waiters
        if not waiters:
            self._notified.clear()
        self.notify()
