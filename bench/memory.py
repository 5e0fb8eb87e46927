"""Compare the memory estimate with the growth of resident memory, for each kind of data.

usage: make bench-memory

Each kind runs in its own process, which applies decoded log entries to a state machine. Linux only.
"""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from resplock import levels
from resplock import operations as ops
from resplock.server.handlers.memory import resident_bytes
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name

_ROOT = Path(__file__).parents[1]
_DATA_BYTES = 24 << 20
_WAIT = ops.AcquireOptions(wait_ms=600_000, blocking=False)


def _key(number: int) -> LockName:
    return lock_name(0, b"orders/%013d" % number)


def _owner(number: int) -> bytes:
    return b"%036d" % number


KINDS: dict[str, Callable[[int], ops.Operation]] = {
    "lock": lambda n: ops.Acquire(_key(n), _owner(n), 600_000),
    "remembered grant": lambda n: ops.Exec(
        (ops.Acquire(_key(n), _owner(n), request=b"%024d" % n), ops.Release(_key(n), _owner(n)))
    ),
    "remembered rejection": lambda n: ops.Acquire(_key(0), _owner(n), 0, request=b"%024d" % n),
    "waiter in a queue of 100": lambda n: ops.Acquire(
        _key(n // 100), _owner(n), 600_000, options=_WAIT
    ),
    "10 kB string": lambda n: ops.SetString(_key(n), b"%010000d" % n),
    "hash with one field": lambda n: ops.HSet(_key(n), (_owner(n), b"1")),
    "hash field": lambda n: ops.HSet(_key(n // 1000), (_owner(n), b"%08d" % n)),
    "sorted set member": lambda n: ops.ZAdd(_key(n // 1000), ((float(n), _owner(n)),)),
    "set member": lambda n: ops.SAdd(_key(n // 1000), (_owner(n),)),
    "100 items of a short list": lambda n: ops.ListPush(_key(n), (_owner(n),) * 100),
    "100 items of a long list": lambda n: ops.ListPush(_key(0), (_owner(n),) * 100),
}


def _estimated_bytes(table: LockTable) -> int:
    return table.memory.used_bytes + table.memory.budgeted_reply_bytes


def measure(kind: str, data_bytes: int) -> tuple[int, int]:
    """Return the estimated and the resident bytes per command."""
    table = LockTable()
    table.raise_level(levels.NEWEST)
    before, count = resident_bytes(), 0
    while _estimated_bytes(table) < data_bytes:
        batch = [KINDS[kind](number) for number in range(count, count + 20)]
        table.apply(count + 1, 1000 + count // 20, ops.decode_batch(ops.encode_batch(batch)))
        count += len(batch)
    return _estimated_bytes(table) // count, (resident_bytes() - before) // count


def measure_in_subprocess(kind: str, data_bytes: int = _DATA_BYTES) -> tuple[int, int]:
    """Run `measure` in a new process, whose heap has no free memory to reuse."""
    output = subprocess.check_output(
        [sys.executable, "-m", "bench.memory", kind, str(data_bytes)], cwd=_ROOT
    )
    estimated, resident = map(int, output.split())
    return estimated, resident


def main() -> None:
    if sys.argv[1:] in (["-h"], ["--help"]):
        print(__doc__)
        return
    if len(sys.argv) > 1:
        print(*measure(sys.argv[1], int(sys.argv[2])))
        return
    for kind in KINDS:
        estimated, resident = measure_in_subprocess(kind)
        print(f"{kind:26} estimated {estimated:6} B, resident {resident:6} B")


if __name__ == "__main__":
    main()
