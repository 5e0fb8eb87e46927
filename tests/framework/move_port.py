"""A command prefix that makes a server listen on another port than the one that it advertises.

usage: python -P move_port.py ADVERTISED ACTUAL python {-m MODULE | -c CODE} [ARGUMENT ...]

No setting does this for the peer port. The script does not import `tests`, so the server uses its normal
build.
"""

import runpy
import sys
from typing import Any

import uvloop


def main() -> None:
    advertised, actual, _python, flag, program, *arguments = sys.argv[1:]
    create_server = uvloop.Loop.create_server

    def create_moved(
        loop: Any, factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> Any:
        return create_server(
            loop, factory, host, int(actual) if port == int(advertised) else port, **options
        )

    uvloop.Loop.create_server = create_moved
    sys.argv = [flag, *arguments]
    if flag == "-m":
        runpy.run_module(program, run_name="__main__", alter_sys=True)
    else:
        exec(program, {})


if __name__ == "__main__":
    main()
