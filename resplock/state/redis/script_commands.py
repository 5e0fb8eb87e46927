"""The implementation of `redis.call`: which commands scripts can call, and what the commands cost.

Pure and deterministic. Error messages match Redis exactly, except for limits that Redis does not have. From
feature level RELEASE_0_3 on, a script and its commands share one step budget.

From level RELEASE_0_5 on, a script starts in its client's database, and SELECT switches databases for the
rest of the script. A declared key that is accessed in another database counts as undeclared.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from resplock import levels, limits
from resplock import operations as ops
from resplock.acl.catalogue import KEYLESS_IN_SCRIPTS
from resplock.acl.permissions import ChannelUse, Denial, KeyUse
from resplock.errors import CommandError, LimitReached
from resplock.redis import sorting
from resplock.redis.data_types import GRAMMARS as OF_DATA_TYPES
from resplock.redis.data_types import level_of, level_of_command
from resplock.redis.key_uses import uses_of_keys
from resplock.redis.payloads import TOO_LONG
from resplock.redis.strings import GRAMMARS, integer, wrong_arity
from resplock.redis.unsupported import IN_SCRIPTS_SINCE_0_5, NOT_ALLOWED_IN_SCRIPTS, refusal
from resplock.script import ErrorReply, Reply, Run, StatusReply
from resplock.script.failures import BudgetExceeded
from resplock.state import collections, releases
from resplock.state.ledger import Ledger
from resplock.state.redis import data_types, draws, elements, lcs, messages, sets, strings
from resplock.state.redis import sorting as element_sorting
from resplock.state.redis.script_replies import reply_of
from resplock.state.script_clock import ScriptClock
from resplock.types import LockName, key_of

_UNKNOWN: Final = ErrorReply(b"ERR Unknown Redis command called from script")
_ARITY: Final = ErrorReply(b"ERR Wrong number of args calling Redis command from script")
_UNDECLARED: Final = ErrorReply(
    b"ERR Script attempted to access a key that it did not declare in KEYS"
)
_NOT_ALLOWED: Final = ErrorReply(b"ERR " + NOT_ALLOWED_IN_SCRIPTS)
_NOT_FOR_SCRIPTS: Final = frozenset(
    b"""
    AUTH BLPOP BRPOP CLIENT CONFIG DBSIZE DEBUG DISCARD DUMP ECHO EVAL EVALSHA EVAL_RO EVALSHA_RO EXEC
    FCALL FCALL_RO FLUSHALL FLUSHDB FUNCTION HELLO INFO KEYS LCS MEMORY MONITOR MOVE MULTI OBJECT PING
    PSUBSCRIBE PUNSUBSCRIBE QUIT RANDOMKEY RESET RESTORE SCAN SCRIPT SELECT SHUTDOWN SSUBSCRIBE
    SUBSCRIBE SUNSUBSCRIBE UNSUBSCRIBE UNWATCH WAIT WATCH
    """.split()
)
"""Known commands that scripts cannot call, because Redis also forbids them, they access undeclared keys, or
they may be slow. Level RELEASE_0_5 allows the commands in IN_SCRIPTS_SINCE_0_5.
"""
_COMMANDS: Final = {
    name: each for name, each in GRAMMARS.items() if name not in _NOT_FOR_SCRIPTS
} | OF_DATA_TYPES
_COMMANDS_0_5: Final = _COMMANDS | {
    name: each for name, each in GRAMMARS.items() if name in IN_SCRIPTS_SINCE_0_5
}
_COMMANDS_AT: Final = {
    level: _COMMANDS_0_5
    if level >= levels.RELEASE_0_5
    else {name: each for name, each in _COMMANDS.items() if level_of_command(name) <= level}
    for level in levels.KNOWN
}
"""The commands that scripts can call, by feature level. As in Redis 7.2, they never block in a script."""
_WRITES: Final = frozenset({*strings.HANDLERS, *data_types.HANDLERS})
_REWRITING: Final = (ops.Append, ops.Overwrite)
"""Commands that copy a possibly long value, but reply only with its length."""
_LIMITS: Final = frozenset(
    (
        ops.Refused(TOO_LONG),
        *collections.LIMITS,
        *elements.LIMITS,
        *sets.LIMITS,
        *draws.LIMITS,
        *element_sorting.LIMITS,
    )
)
"""Errors for limits that Redis does not have."""
_KEYS: Final[int] = limits.KEYS_PER_ENTRY
_SYNTAX_ERROR: Final = ErrorReply(b"ERR syntax error")
_READ_ONLY: Final = ErrorReply(b"ERR Write commands are not allowed from read-only scripts.")
_OK: Final = StatusReply(b"OK")
_PONG: Final = StatusReply(b"PONG")


class Caller:
    """Executes the commands of one script run."""

    def __init__(
        self,
        ledger: Ledger,
        operation: ops.Evaluate | ops.CallFunction,
        read_only: bool,
        index: int,
        steps_max: int = 0,
    ) -> None:
        """Set up the context for one script run.

        steps_max: the step budget that the script and its commands share. It is 0 below feature level
        RELEASE_0_3, where they have separate limits.
        """
        self.ledger = ledger
        self._declared = frozenset(operation.names)
        self._db = 0
        if operation.names:
            self._db = operation.names[0][0]
        elif ledger.feature_level >= levels.RELEASE_0_5:
            self._db = operation.db
        self._read_only = read_only
        self._index = index
        self._rewritten_bytes = 0
        self._undeclared: set[LockName] = set()
        user = operation.user
        self._permissions = ledger.users.permissions(user) if user else None
        self._messages = 0
        self._unix_offset_ms = ledger.unix_offset_ms
        self._level = ledger.feature_level
        self._commands = _COMMANDS_AT[self._level]
        self._steps_max = steps_max
        self._run: Run | None = None
        self._is_exceeded = False
        self._limits_met: list[bytes] = []
        """The error texts of commands that hit a limit. The script may have caught these errors."""
        self._keys_left, self._keys_counted = ledger.keys_left, 0
        if steps_max:
            ledger.keys_left = _KEYS  # earlier commands cannot starve the script

    def begin(self, run: Run) -> None:
        """Attach the `Run` whose step budget the commands are charged to."""
        run.set_steps(self._steps_max)
        self._run = run
        self.ledger.change_steps = 0

    def finish(self) -> None:
        """Restore the Unix time offset that `_time` changed, and charge the log entry's key budget."""
        self.ledger.unix_offset_ms = self._unix_offset_ms
        if self._run is not None:
            self._is_exceeded = self._run.is_exceeded
            self._run = None  # break the reference cycle between this object and the run
        if self._steps_max:
            self.ledger.keys_left += self._keys_left - _KEYS

    def was_stopped(self, reply: Reply) -> bool:
        """Return whether a limit aborted the script, given the script's final reply."""
        if self._is_exceeded or not self._limits_met:
            return self._is_exceeded
        return isinstance(reply, ErrorReply) and any(map(reply.text.startswith, self._limits_met))

    def call(self, words: list[bytes]) -> Reply:
        """Execute one command and return its reply. Raises BudgetExceeded."""
        if self._run is None:
            return self._call(words)
        try:
            reply = self._call(words)
        except LimitReached as reached:
            reply = self._limit_met(reached.text)
        self._count_work(self._run)
        return reply

    def _limit_met(self, text: str) -> ErrorReply:
        """Record that a command hit a limit, and return its error reply."""
        reply = ErrorReply(b"ERR " + text.encode())
        self._limits_met.append(reply.text)
        return reply

    def _count_work(self, run: Run) -> None:
        """Charge the script for the work of the last command. Raises BudgetExceeded."""
        ledger = self.ledger
        if not ledger.change_steps and ledger.keys_left == _KEYS:
            return
        steps, ledger.change_steps = ledger.change_steps, 0
        if ledger.undo is not None and ledger.undo.collections.steps:
            steps += ledger.undo.collections.steps
            ledger.undo.collections.steps = 0
        keys = _KEYS - ledger.keys_left
        if keys > self._keys_counted:
            steps += limits.SCRIPT_COMBINED_STEPS * (keys - self._keys_counted)
            self._keys_counted = keys
        if steps:
            run.spend(steps)

    def _call(self, words: list[bytes]) -> Reply:
        grammar = self._commands.get(words[0].upper())
        if grammar is None:
            return self._other(words)
        arity = grammar.arity
        if len(words) != arity if arity > 0 else len(words) < -arity:
            return _ARITY
        try:
            bound: Any = grammar.bind(words, self._db)
        except CommandError as error:
            if self._run is not None and isinstance(error, LimitReached):
                raise
            return ErrorReply(b"ERR " + error.text.encode())
        if level_of(bound) > self._level:
            return _SYNTAX_ERROR
        if type(bound) in data_types.SEARCHING:
            self._count_searched(bound.name)
        if self._read_only and type(bound) in _WRITES:
            return _READ_ONLY
        if isinstance(bound, ops.Publish):
            return self._denied(words[0], channels=[ChannelUse(words[1])]) or self._publish(bound)
        names: tuple[LockName, ...] = bound.names if hasattr(bound, "names") else (bound.name,)
        if not self._declared.issuperset(names) and not self._may_use(names):
            return _UNDECLARED
        if self._permissions is not None and (denied := self._denied_keys(words, bound, names)):
            return denied
        outcome = self._carried_out(bound)
        if self._run is not None:
            if type(outcome) is ops.Busy:
                return self._limit_met(outcome.what)
            if type(outcome) is ops.Refused and outcome in _LIMITS:
                return self._limit_met(outcome.text)
        return reply_of(outcome)

    def _carried_out(self, bound: Any) -> ops.Answer:
        """Apply an operation, or evaluate a query."""
        handler = data_types.HANDLERS.get(type(bound))
        if handler is not None:
            return handler(self.ledger, bound, self._index)
        if type(bound) in data_types.READERS:
            return data_types.read_within(self.ledger, bound, self._index)
        if type(bound) is ops.CompareStrings:
            return self._lcs(bound)
        try:
            outcome = strings.execute(self.ledger, bound, self._index)
        except LimitReached as reached:
            if self._run is not None:
                raise
            return ops.Refused(reached.text)
        if type(bound) in _REWRITING and type(outcome) is ops.Number:
            self._count_rewritten(outcome.value)
        return outcome

    def _lcs(self, query: ops.CompareStrings) -> ops.Answer:
        """Evaluate LCS. Raises BudgetExceeded or LimitReached."""
        assert self._run is not None, "LCS needs a feature level that counts steps"
        for name in query.names:
            releases.settle(self.ledger, name, self._index)
        self._run.spend(lcs.steps_for(self.ledger, query))
        return lcs.compare(self.ledger, query)

    def _denied_keys(
        self, words: list[bytes], bound: Any, names: Sequence[LockName]
    ) -> ErrorReply | None:
        """Return an ACL error if the script's user may not run this command on these keys, else None."""
        keys = [KeyUse(key_of(name), *uses_of_keys(words)) for name in names]
        if denied := self._denied(words[0], keys=keys):
            return denied
        if isinstance(bound, ops.SortElements | ops.GetSorted) and (error := sorting.denial(bound)):
            if self._permissions and not self._permissions.may_read_all(words[0].upper()):
                return ErrorReply(b"ERR " + error.encode())
        return None

    def _denied(
        self, command: bytes, keys: Sequence[KeyUse] = (), channels: Sequence[ChannelUse] = ()
    ) -> ErrorReply | None:
        """Return an ACL error if the script's user may not run this command, else None."""
        if self._permissions is None:
            return None
        denial = self._permissions.denial_in_script(command.upper(), keys, channels)
        return None if denial is None else _acl_error(denial, self._permissions.user)

    def _may_use(self, names: Sequence[LockName]) -> bool:
        """Return whether the script may access undeclared keys, and count them. Raises BudgetExceeded.

        Such access is allowed because lock libraries derive further key names from their declared keys.
        """
        if self._run is None:
            return False
        known = len(self._undeclared)
        self._undeclared.update(names)
        count = len(self._undeclared)
        if count > limits.SCRIPT_OTHER_KEYS_MAX:
            raise BudgetExceeded(
                f"the script uses more than {limits.SCRIPT_OTHER_KEYS_MAX} keys besides KEYS"
            )
        if count > known:
            more = limits.SCRIPT_KEY_STEPS * (count - known)
            more += steps_for_elements(self.ledger, names)
            self._run.allow_steps(more, limits.SCRIPT_STEPS_IN_ALL_MAX)
        return True

    def _publish(self, operation: ops.Publish) -> Reply:
        if self._read_only:
            return _READ_ONLY
        self._messages += 1
        if self._messages > limits.SCRIPT_MESSAGES_MAX:
            raise BudgetExceeded(
                f"the script publishes more than {limits.SCRIPT_MESSAGES_MAX} messages"
            )
        messages.publish(self.ledger, operation)
        return 0

    def _count_searched(self, name: LockName) -> None:
        assert self._run is not None, "collection commands need a feature level that counts steps"
        found = self.ledger.collections.get(name)
        self._run.spend(len(found or ()) // limits.SCRIPT_SEARCHED_PER_STEP)

    def _count_rewritten(self, count: int) -> None:
        if self._run is not None:
            self._run.spend(count // limits.SCRIPT_BYTES_PER_STEP)
            return
        self._rewritten_bytes += count
        if self._rewritten_bytes > limits.SCRIPT_REWRITTEN_BYTES_MAX:
            raise BudgetExceeded(
                f"the script rewrites more than {limits.SCRIPT_REWRITTEN_BYTES_MAX} bytes"
            )

    def _other(self, words: list[bytes]) -> Reply:
        """Execute a keyless command such as TIME, or return the error for an unavailable command."""
        name = words[0].upper()
        if name in KEYLESS_IN_SCRIPTS and self._level >= levels.RELEASE_0_5:
            return self._keyless(name, words)
        if name in _NOT_FOR_SCRIPTS or name.startswith(b"LOCK."):
            return _NOT_ALLOWED
        if name != b"TIME":
            why_not = refusal(name, self._level)
            return _UNKNOWN if why_not is None else ErrorReply(b"ERR " + why_not.encode())
        if len(words) != 1:
            return _ARITY
        return self._time()

    def _keyless(self, name: bytes, words: list[bytes]) -> Reply:
        """Execute DBSIZE, ECHO, PING or SELECT. As in Redis, arity is checked before permissions."""
        if name != b"PING" and len(words) != (1 if name == b"DBSIZE" else 2):
            return _ARITY
        if self._permissions is not None:
            denial = self._permissions.denial(KEYLESS_IN_SCRIPTS[name], words, (), ())
            if denial is not None:
                return _acl_error(denial, self._permissions.user)
        if name == b"SELECT":
            return self._select(words[1])
        if name == b"DBSIZE":
            return self.ledger.count_keys(self._db)
        if len(words) > 2:
            return ErrorReply(b"ERR " + wrong_arity("ping").text.encode())
        return words[1] if len(words) == 2 else _PONG

    def _select(self, index: bytes) -> Reply:
        """Execute SELECT. The database of the client's connection does not change."""
        try:
            db = integer(index)
        except CommandError as error:
            return ErrorReply(b"ERR " + error.text.encode())
        if not 0 <= db < limits.DATABASES:
            return ErrorReply(b"ERR DB index is out of range")
        self._db = db
        return _OK

    def _time(self) -> Reply:
        """Execute TIME. The script's later commands interpret Unix times by the same clock."""
        ledger = self.ledger
        if ledger.script_clock is None and ledger.feature_level >= levels.RELEASE_0_3:
            ledger.script_clock = ScriptClock(ledger.unix_offset_ms, ledger.clock_ms)
        ledger.unix_offset_ms = ledger.time_offset_ms
        seconds, ms = divmod(ledger.clock_ms + ledger.unix_offset_ms, 1000)
        return [b"%d" % seconds, b"%d" % (ms * 1000)]


def _acl_error(denial: Denial, user: ops.User) -> ErrorReply:
    text = denial.error(user).text
    return ErrorReply(b"ERR ACL failure in script: " + text.encode(errors="surrogateescape"))


def steps_for_elements(ledger: Ledger, names: Sequence[LockName]) -> int:
    """Return the extra steps that a script is allowed for the elements of these keys."""
    found = [ledger.collections.get(name) for name in names]
    return limits.SCRIPT_ELEMENT_STEPS * sum([len(each) for each in found if each is not None])
