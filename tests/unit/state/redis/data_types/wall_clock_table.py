"""The resplock side of the comparisons with a real redis-server."""

import time
from typing import Any

from resplock import levels
from resplock.errors import CommandError
from resplock.operations import Query, SetUnixOffset
from resplock.resp.commands import find
from resplock.resp.local_call import LocalCall
from resplock.resp.replies import encode_error, encode_result
from resplock.state import queries
from tests.unit.resp.real_redis import parsed
from tests.unit.state.harness import new_table


class WallClockTable:
    """A lock table that takes Redis commands as words, and follows the wall clock as Redis does."""

    def __init__(self, level: int = levels.NEWEST) -> None:
        self.table = new_table(level)
        self.index = 1
        self._began = time.monotonic()
        self.table.apply(self.index, 1, [SetUnixOffset(int(time.time() * 1000) - 1)])

    def ask(self, words: list[str]) -> Any:
        now_ms = 1 + int((time.monotonic() - self._began) * 1000)
        self.index += 1
        try:
            argv = [word.encode() for word in words]
            bound = find(argv).bind(argv, 0)
            assert not isinstance(bound, LocalCall), f"{words[0]} does not reach the state machine"
        except CommandError as error:
            return parsed(encode_error(error))
        if isinstance(bound, Query):
            self.table.apply(self.index, now_ms, [])
            return parsed(encode_result(queries.evaluate(self.table, bound, now_ms), 2))
        (outcome,) = self.table.apply(self.index, now_ms, [bound])
        return parsed(encode_result(outcome, 2))
