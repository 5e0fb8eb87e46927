"""The driver for `resplock run`: it translates the driver's arguments, and then becomes that command."""

import os
import sys

WORK = r"""
import os, signal, sys
signal.signal(signal.SIGTERM, lambda *_: os.write(1, b"stopping\n"))
os.write(1, f"started {os.environ['RESPLOCK_VERSION']}\n".encode())
sys.stdin.read()
"""


def main(name: str, ttl_ms: str, timeout_ms: str, *addresses: str) -> None:
    command = [sys.executable, "-m", "resplock", "run", "--lock", name]
    command += ["--ttl", str(int(ttl_ms) / 1000)]
    if int(timeout_ms):
        command += ["--wait", str(int(timeout_ms) / 1000)]
    for address in addresses:
        command += ["--url", f"redis://{address}"]
    os.execv(sys.executable, [*command, "--", sys.executable, "-S", "-c", WORK])


if __name__ == "__main__":
    main(*sys.argv[1:])
