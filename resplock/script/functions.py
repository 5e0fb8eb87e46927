"""Function libraries: scripts that FUNCTION LOAD runs to register functions for FCALL.

Pure. Every FCALL reruns the library's top-level code before it calls the function. Changes to the library's
variables therefore do not outlive the call, and a replica restored from a snapshot behaves like the others.
(Redis keeps such variables, but does not replicate them.) The top-level code has no input and cannot call
commands, so it always registers the same functions.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from resplock import limits
from resplock.script import shebang
from resplock.script.compiler import compile_function
from resplock.script.dialects import NEWEST, Dialect
from resplock.script.errors import BadShebang, BudgetExceeded, LuaError
from resplock.script.parser import parse
from resplock.script.program import check_length, error_text, run_to_reply
from resplock.script.replies import ErrorReply, Reply
from resplock.script.run import CallRedis, RegisteredFunction, Run
from resplock.script.values import Table, Value

_RELOAD_DIALECT: Final = NEWEST._replace(checks_flags=False)


class Library:
    """A compiled library."""

    __slots__ = ("_body", "functions", "metadata_bytes", "name", "source", "steps")

    def __init__(self, source: bytes, dialect: Dialect = _RELOAD_DIALECT) -> None:
        """Compile a library. Raises CompileError if it cannot be loaded or registers no functions.

        dialect: the default accepts any library that was previously loaded, in any dialect.
        """
        check_length(source)
        self.source: Final = source
        self.name, code = shebang.split_library(source, dialect.allows_quotes)
        tree, tokens = parse(code, dialect)
        self._body: Final = compile_function(tree)
        run = Run([], [], _reject_command, dialect)
        try:
            self.functions: Final = self._register_functions(run)
        except LuaError as raised:
            text = error_text(raised.value).decode(errors="replace")
            raise BadShebang(f"Error registering functions: {text}") from None
        except BudgetExceeded as exceeded:
            raise BadShebang(f"Error registering functions: {exceeded.text}") from None
        finally:
            run.break_cycles()  # every FCALL registers the functions again
        if not self.functions:
            raise BadShebang("No functions registered")
        self.metadata_bytes: Final = sum(map(_metadata_bytes, self.functions.items()))
        """The approximate size of the library's function names and descriptions in FUNCTION LIST."""
        if self.metadata_bytes > limits.LIBRARY_METADATA_BYTES_MAX:
            raise BadShebang(
                "the library registers too many functions, or their names are too long"
            )
        self.steps: Final = limits.SCRIPT_TOKEN_STEPS * tokens + run.steps
        """The cost of loading the library, in steps."""

    def call(
        self,
        name: bytes,
        keys: list[bytes],
        argv: list[bytes],
        call_redis: CallRedis,
        dialect: Dialect = NEWEST,
        on_start: Callable[[Run], None] | None = None,
    ) -> tuple[Reply, int]:
        """Call a registered function. Like `Program.run`, return the reply and the number of steps used."""
        run = Run([], [], _reject_command, _RELOAD_DIALECT)
        try:
            function = self._register_functions(run)[name].callback
            run.call_redis, run.dialect = call_redis, dialect
            run.add_key_allowance(len(keys))
            if on_start is not None:
                on_start(run)
            arguments: list[Value] = [Table(list[Value](keys)), Table(list[Value](argv))]
            reply = run_to_reply(
                run, partial(function.call, run, arguments), name, b"user_function"
            )
        finally:
            run.break_cycles()
        return reply, run.steps

    def _register_functions(self, run: Run) -> dict[bytes, RegisteredFunction]:
        functions: dict[bytes, RegisteredFunction] = {}
        run.functions = functions
        self._body(run, [])
        run.functions = None
        return functions


def _metadata_bytes(function: tuple[bytes, RegisteredFunction]) -> int:
    name, registered = function
    return _FUNCTION_BYTES + len(name) + len(registered.description or b"")


_FUNCTION_BYTES = 64


def _reject_command(words: list[bytes]) -> Reply:
    return ErrorReply(b"ERR commands are for functions, not for the library that registers them")
