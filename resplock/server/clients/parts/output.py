"""Encodes and buffers the replies to one client.

I/O layer, but uses a write callback instead of a socket. Results from the node are written as soon as they
are delivered. Immediate replies are buffered, and the connection flushes them together when it has run all
the input that it can, so they always precede later deliveries. The exception is a pipelined transaction,
whose OK and QUEUED replies share one write with EXEC's reply, as in Redis.

CLIENT REPLY mutes replies, but not pub/sub messages.
"""

import enum
from collections.abc import Callable, Sequence
from functools import partial
from itertools import zip_longest
from typing import Any, Final, final

from resplock.errors import CommandError
from resplock.limits import OUTPUT_PAUSE_BYTES
from resplock.operations import Result
from resplock.resp.replies import (
    ENCODERS,
    ERROR_RESULT_TYPES,
    Encoders,
    encode,
    encode_error,
)
from resplock.resp.values import ErrorValue
from resplock.server.reporting.error_counts import ErrorCounts

_ACKNOWLEDGMENTS: Final = (b"+QUEUED\r\n", b"+OK\r\n")


class Skip(enum.Enum):
    """The command whose reply CLIENT REPLY SKIP mutes."""

    NO = 0
    NEXT = 1
    THIS = 2


class _Muted(dict[type, Callable[[Any], bytes]]):
    """The encoders of CLIENT REPLY OFF: every reply is empty."""

    def __missing__(self, _: type) -> Callable[[Any], bytes]:
        return _discard


def _discard(_: Any) -> bytes:
    return b""


_MUTED = _Muted()


def _encode_if_error(result: object) -> bytes:
    """Encode a result that may be an error, without counting it. Return b"" for any other."""
    if isinstance(result, CommandError):
        return encode_error(result)
    return ENCODERS[2][type(result)](result) if type(result) in ERROR_RESULT_TYPES else b""


@final
class Output:
    """The reply encoder and buffer of one client."""

    def __init__(self, errors: ErrorCounts) -> None:
        self.protocol = 2
        """The version of RESP that the client speaks."""
        self.errors = errors
        self._write: Callable[[bytes], object] = _discard
        self._buffered: list[bytes] = []
        self._is_held = False
        """Whether the buffered replies wait for the next delivery."""
        self._encoders_by_protocol = errors.encoders
        self._encoders = errors.encoders[2]
        self._muted = False
        self._skip = Skip.NO

    def open(self, write: Callable[[bytes], object]) -> None:
        """Set the write callback."""
        self._write = write

    def set_encoders(self, encoders: dict[int, Encoders]) -> None:
        """Set the result encoders, given by RESP version."""
        self._encoders_by_protocol = encoders
        self._select_encoders()

    def close(self) -> None:
        """Discard buffered and future replies."""
        self._write = _discard
        self._buffered.clear()

    # --- replies ---------------------------------------------------------------------------------

    def deliver(self, results: list[Result], commands: Sequence[object] = ()) -> None:
        """Encode and write results from the node. commands: their operations or queries, if known."""
        encoders, errors = self._encoders, self.errors
        limits_exceeded = errors.limits_exceeded
        if len(results) == 1:
            result = results[0]
            data = encoders[type(result)](result)
        else:
            data = b"".join([encoders[type(each)](each) for each in results])
        if self._is_held:
            self._buffered.append(data)
            self.flush()
        else:
            self._write(data)
        if errors.limits_exceeded != limits_exceeded:
            for each, command in zip_longest(results, commands):
                errors.unsupported.record_limit(_encode_if_error(each), command)

    def encode_later(self, result: Result) -> Callable[[], bytes]:
        """Return a function that encodes a result as `deliver` would now."""
        return partial(self._encoders[type(result)], result)

    def reply(self, value: Any, argv: list[bytes] | None = None) -> None:
        """Buffer a local command's reply, or an error. argv: the rejected command, if known."""
        if self._encoders is _MUTED:
            return
        self.reply_unmuted(value)
        if type(value) is ErrorValue:
            self._buffered[-1] = self.errors.record(self._buffered[-1])
            self.errors.unsupported.record_limit(self._buffered[-1], argv)
        # Write a large reply now, so that backpressure can stop the client's next command.
        if len(self._buffered[-1]) > OUTPUT_PAUSE_BYTES:
            self.flush()

    def reply_unmuted(self, value: Any) -> None:
        """Buffer a reply that CLIENT REPLY does not mute."""
        self._buffered.append(encode(value, self.protocol))

    def encode_unmuted(self, result: Result) -> bytes:
        """Encode a result for a push message, which CLIENT REPLY does not mute."""
        return self._encoders_by_protocol[self.protocol][type(result)](result)

    def hold_acknowledgments(self) -> None:
        """Keep the buffered replies until the next delivery, if all are OK or QUEUED. This saves a write."""
        self._is_held = all(reply in _ACKNOWLEDGMENTS for reply in self._buffered)

    def flush_unless_held(self) -> None:
        """Flush the buffered replies, unless they wait for the next delivery."""
        if not self._is_held:
            self.flush()

    def flush(self) -> None:
        """Flush the buffered replies."""
        self._is_held = False
        if self._buffered:
            self._write(b"".join(self._buffered))
            self._buffered.clear()

    # --- HELLO, CLIENT REPLY and RESET -----------------------------------------------------------

    def set_protocol(self, protocol: int) -> None:
        """Switch to RESP2 or RESP3."""
        self.protocol = protocol
        self._select_encoders()

    def set_replies(self, mode: str) -> None:
        """Apply CLIENT REPLY ON, OFF or SKIP."""
        # As in Redis, SKIP has no effect after OFF.
        self._muted = mode == "OFF" or (mode == "SKIP" and self._muted)
        self._skip = Skip.NEXT if mode == "SKIP" and not self._muted else Skip.NO
        self._select_encoders()

    @property
    def is_skipping(self) -> bool:
        """Whether CLIENT REPLY SKIP is active, in which case `apply_skip` must be called for each command."""
        return self._skip is not Skip.NO

    def apply_skip(self) -> None:
        """Advance CLIENT REPLY SKIP: mute the command that starts now, or unmute after the skipped one."""
        self._skip = Skip.THIS if self._skip is Skip.NEXT else Skip.NO
        self._select_encoders()

    def reset(self) -> None:
        """Reset to RESP2 and CLIENT REPLY ON. A SKIP that applies to the RESET itself still mutes it."""
        self._muted = False
        self.set_protocol(2)

    def _select_encoders(self) -> None:
        muted = self._muted or self._skip is Skip.THIS
        self._encoders = _MUTED if muted else self._encoders_by_protocol[self.protocol]
