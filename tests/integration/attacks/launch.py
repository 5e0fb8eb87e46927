"""Start the server with overridden constants, so that tests need not wait for real timeouts.

    python launch.py '{"limits.PARTIAL_COMMAND_MS_MAX": 300}' python -m resplock serve ...

`limits` is patched before any module copies its values. Other prefixes name modules of `resplock.server`,
which are patched after they are imported. Two keys are special: `descriptors` sets a hard limit on file
descriptors, and `hang` makes log writes hang after that many, like a failed disk.
"""

import importlib
import json
import resource
import sys
import threading
from typing import Any

from resplock import compiled, limits


def change(constants: dict[str, Any]) -> None:
    """Override each constant, which must already exist."""
    for name, value in constants.items():
        module_name, _, constant = name.rpartition(".")
        module: Any = limits
        if module_name != "limits":
            module = importlib.import_module(f"resplock.{module_name}")
        assert hasattr(module, constant), name
        setattr(module, constant, value)


def hang_after(writes: int) -> None:
    """Make log writes hang after `writes` successful ones."""
    from resplock.server.disk.log_write import LogWrite

    run, left = LogWrite.run, [writes]

    def run_or_hang(self: LogWrite, *arguments: Any) -> None:
        left[0] -= 1
        if left[0] < 0:
            threading.Event().wait()
        run(self, *arguments)

    LogWrite.run = run_or_hang  # type: ignore[method-assign]


def main() -> None:
    constants = json.loads(sys.argv[1])
    if constants:
        compiled.use_pure_python()  # compiled modules ignore patched constants and methods
    del sys.argv[1 : sys.argv.index("serve")]
    writes = constants.pop("hang", None)
    descriptors = constants.pop("descriptors", None)
    if descriptors is not None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    # Patch the limits first, because other modules copy them at import time.
    change({name: value for name, value in constants.items() if name.startswith("limits.")})
    change({name: value for name, value in constants.items() if not name.startswith("limits.")})
    if writes is not None:
        hang_after(writes)
    from resplock.cli import main as resplock

    resplock()


if __name__ == "__main__":
    main()
