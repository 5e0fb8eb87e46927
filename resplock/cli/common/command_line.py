"""Hide secrets in this process's command line, which every user can read with ps(1).

The rest stays as it was typed, unlike with a new process title, so `pkill -f` and monitors keep matching.
This does nothing on a system without /proc, or in a Python that was built without ctypes.
"""

import re
from pathlib import Path

_SECRET = re.compile(
    rb"\0--[a-z-]*(?:pass|password|secret)[\0=]([^\0]+)"  # --requirepass, --cluster-secret and so on
    rb"|(?i:rediss?)://([^\0]+)@"
    rb"|[?&](?:ssl_)?password=([^\0&]+)"
)
_ARG_START = 45
"""The position of `arg_start` in /proc/self/stat, among the fields after the process's name; see proc(5)."""


def hide_secrets() -> None:
    """Overwrite passwords with asterisks. `sys.argv` is a copy, and keeps them."""
    try:
        secrets = list(_SECRET.finditer(Path("/proc/self/cmdline").read_bytes()))
        status = Path("/proc/self/stat").read_bytes()
    except OSError:
        return
    # An emulator such as QEMU reports no address.
    if secrets and (start := int(status.rpartition(b")")[2].split()[_ARG_START])):
        try:
            import ctypes  # slow import
        except ImportError:
            return
        for found in secrets:
            first, last = found.span(found.lastindex or 0)
            ctypes.memset(start + first, ord("*"), last - first)
