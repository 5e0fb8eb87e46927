"""A server that hits an internal error when it applies APPEND to a key whose name contains `poison`."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

POISONED_SERVER = """
import sys
from resplock.operations import Append
from resplock.state.redis.keys import key_commands

real = key_commands.HANDLERS[Append]

def append(table, operation, index):
    outcome = real(table, operation, index)
    if b"poison" in operation.name:
        raise KeyError("planted")
    return outcome

key_commands.HANDLERS[Append] = append
sys.argv = ["resplock", *sys.argv[4:]]
from resplock.cli import main
main()
"""
"""The program, for a command prefix of `python -c`."""


@contextmanager
def expect_poison_tracebacks(*nodes: ServerProcess) -> Iterator[None]:
    """Expect these nodes to log an error with its traceback."""
    yield
    for node in nodes:
        # A node can reply before it has logged the error.
        eventually(partial(_has_logged_error, node), f"{node.log_file} has the injected error")
        node.log_file.write_text(node.log().replace("Traceback", "traceback"))


def _has_logged_error(node: ServerProcess) -> bool:
    return "KeyError: 'planted'" in node.log()
