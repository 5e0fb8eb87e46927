"""Notice a mutant that no longer fits the code, and so fails a check for the wrong reason.

A node handles an error in a command by getting stuck, so the resulting failure need not mention the error.
The errors are therefore recorded where they are raised.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import CodeType

from tests import ROOT

_TOOL_ID = 4
_WATCHED_FILES = (str(ROOT / "resplock"), str(ROOT / "tests" / "simulation" / "sim"), "<string>")
"""The code under test, the mutants, and the source that they have edited."""


@contextmanager
def stale_patch_errors() -> Iterator[list[BaseException]]:
    """Collect the errors that a changed name, signature or type causes, even if they are caught."""
    errors: list[BaseException] = []

    def on_raise(code: CodeType, offset: int, error: BaseException) -> None:
        is_mismatch = isinstance(error, AttributeError | NameError | TypeError) or (
            type(error) is ValueError and "to unpack" in str(error)
        )
        if is_mismatch and code.co_filename.startswith(_WATCHED_FILES):
            errors.append(error)

    monitoring = sys.monitoring
    monitoring.use_tool_id(_TOOL_ID, __name__)
    monitoring.register_callback(_TOOL_ID, monitoring.events.RAISE, on_raise)
    monitoring.set_events(_TOOL_ID, monitoring.events.RAISE)
    try:
        yield errors
    finally:
        monitoring.free_tool_id(_TOOL_ID)
