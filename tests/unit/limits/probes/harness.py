"""The registry of probes, and the helpers that they share."""

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from resplock import levels
from resplock.operations import Busy
from tests.unit.server.fakes import FakeServer, ask
from tests.unit.server.history.replica import bind


class Probe(NamedTuple):
    fits: Callable[[int], Any]
    scaled: int | None
    is_threshold: bool


PROBES: dict[str, Probe] = {}


def probe(
    name: str, scaled: int | None = None, *, is_threshold: bool = False
) -> Callable[[Any], Any]:
    """Register the probe of a limit, which is named as in `tests.simulation.sim.small_limits`.

    scaled: a lower value, if the real one takes long to reach, or another limit would be reached first.
    is_threshold: the limit takes effect when it is reached, instead of when it is exceeded.
    """

    def register(fits: Any) -> Any:
        assert name not in PROBES, name
        PROBES[name] = Probe(fits, scaled, is_threshold)
        return fits

    return register


def new_directory() -> Path:
    """Return an empty directory. Probes run in their test's temporary directory."""
    return Path(tempfile.mkdtemp(dir=Path.cwd()))


class Session:
    """A connection to a new server, with the real parser, handlers and state machine."""

    def __init__(self, level: int = levels.NEWEST, **settings: Any) -> None:
        self.server = FakeServer(level, **settings)
        self.client = self.server.connect()

    def send(self, line: str) -> Any:
        """Return the last reply to a command. Spaces separate its arguments, so scripts use tabs."""
        return ask(self.server, self.client, *line.encode().split(b" "))[-1]

    def accepts(self, *lines: str) -> bool:
        """Return whether the last command succeeds. The others must."""
        for line in lines[:-1]:
            assert not isinstance(reply := self.send(line), Exception), reply
        return not isinstance(self.send(lines[-1]), Exception)


def accepts(*lines: str) -> bool:
    return Session().accepts(*lines)


def last_reply(*lines: str) -> Any:
    session = Session()
    assert session.accepts(*lines[:-1])
    return session.send(lines[-1])


def each(template: str, count: int) -> list[str]:
    """Return `count` copies of a text, with a different number for `@` in each."""
    return [template.replace("@", str(number)) for number in range(count)]


def words(count: int, template: str = "w@") -> str:
    return " ".join(each(template, count))


def pieces(total: int, size: int = 60_000) -> list[str]:
    """Return strings of at most `size` bytes, and `total` bytes together."""
    return ["x" * min(size, total - start) for start in range(0, total, size)]


def spread(command: str, count: int) -> list[str]:
    """Return commands that have `count` distinct arguments together."""
    names = each("w@", count)
    return [" ".join([command, *names[at : at + 1_000]]) for at in range(0, count, 1_000)]


def lua(source: str, *keys: str) -> str:
    return " ".join(["EVAL", source.replace(" ", "\t"), str(len(keys)), *keys])


def succeeds(error: type[Exception], function: Callable[..., object], *arguments: object) -> bool:
    try:
        function(*arguments)
    except error:
        return False
    return True


def fits_entry(*lines: str) -> bool:
    """Return whether one log entry executes all of these commands."""
    operations = [bind(line.encode().split(b" ")) for line in lines]
    outcomes = Session().server.engine.table.apply(1, 1, operations)
    return not any(isinstance(outcome, Busy) for outcome in outcomes)
