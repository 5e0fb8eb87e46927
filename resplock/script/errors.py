"""Script errors.

    ScriptError              base class: the script fails with an error reply
        CompileError         the source is not valid Lua, or uses an unsupported feature
            BadShebang       the `#!lua` line is invalid, or a library cannot be loaded
        BudgetExceeded       a step or memory limit was exceeded; `pcall` cannot catch this
        LuaError             a runtime error, as from `error` or `redis.call`; `pcall` can catch this
        BuiltinError         a catchable error from a built-in function, which has no line number yet

Pure. Error messages are part of a script's result, so they must never change between releases.
"""

from typing import TYPE_CHECKING, override

if TYPE_CHECKING:
    from resplock.script.values import Value


class ScriptError(Exception):
    """The base class of all script errors."""


class CompileError(ScriptError):
    """The script cannot be loaded. `text` gives the line and the reason."""

    def __init__(self, line: int, text: str) -> None:
        super().__init__(text)
        self.text = f"user_script:{line}: {text}"
        self.steps = 0
        """The cost of the work that was done before the error was found."""

    @property
    def reply(self) -> str:
        """The text of the error reply, without the error code."""
        return f"Error compiling script (new function): {self.text}"


class BadShebang(CompileError):
    """The shebang line is invalid, or a library cannot be loaded."""

    def __init__(self, text: str, steps: int = 0) -> None:
        super().__init__(1, text)
        self.steps = steps
        self._message = text

    @property
    @override
    def reply(self) -> str:
        """The text without the "Error compiling script" prefix, as in Redis."""
        return self._message


class BudgetExceeded(ScriptError):
    """The script exceeded a limit in `resplock.limits`. `text` names the limit."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


class LuaError(ScriptError):
    """A Lua error. `pcall` returns its `value`. `line` is 0 until it is known."""

    def __init__(self, value: Value, line: int = 0, *, level: int = 0) -> None:
        super().__init__(value)
        self.value = value
        self.line = line
        self.levels_left = level
        """For `error(message, level)`: the calls left to unwind before a position is added to the message."""

    def leave_call(self, line: int) -> None:
        """Record that the error propagates out of the call on `line`."""
        self.line = self.line or line
        if self.levels_left:
            self.levels_left -= 1
            if not self.levels_left and type(self.value) is bytes:
                self.value = located_error(line, self.value).value


class BuiltinError(ScriptError):
    """A Lua error raised by a built-in function. The call site adds the line number to `text`."""

    def __init__(self, text: bytes) -> None:
        super().__init__(text)
        self.text = text


def located_error(line: int, text: bytes) -> LuaError:
    """Return a `LuaError` whose message starts with the source position, like Lua's own runtime errors."""
    return LuaError(b"user_script:%d: %b" % (line, text), line)
