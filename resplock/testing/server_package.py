"""Find the server: in this package, or else in `resplock-testing`, or else at RESPLOCK_BIN."""

import os
import shutil
import sys
from functools import cache
from importlib import metadata
from importlib.util import find_spec
from typing import NamedTuple

from resplock import __version__

_INSTALL_PACKAGE = (
    "Install resplock-testing from the same source and commit, with '#subdirectory=testing' in place of "
    "'#subdirectory=client'."
)
_SET_VARIABLE = (
    "install the full resplock package in another environment, on Python 3.14, and set "
    "RESPLOCK_BIN to the path of its `resplock` executable."
)


class Server(NamedTuple):
    """Where the launcher finds the server."""

    search_path: list[str]
    """The launcher's module search path."""
    executable: str = ""
    """The `resplock` executable of another environment; empty if the launcher can import the server."""


def find_server() -> Server:
    """Return where the server is. Raises ImportError if there is none."""
    if find_spec("resplock.server") is not None:
        return Server(sys.path)
    try:
        package = metadata.distribution("resplock-testing")
    except metadata.PackageNotFoundError:
        return Server(sys.path, _find_executable())
    if package.version != __version__:  # the two sides of the launcher's protocol must match
        raise ImportError(
            f"resplock-testing {package.version} does not match resplock {__version__}. {_INSTALL_PACKAGE}"
        )
    return Server([str(package.locate_file("_resplock_testing")), *sys.path])


@cache  # a test may change the working directory or the environment after the import
def _find_executable() -> str:
    # There is no default, because the `resplock` on PATH is normally this client-only package.
    name = os.environ.get("RESPLOCK_BIN")
    if name and (path := shutil.which(name)):
        return os.path.abspath(path)
    if name:
        advice = f"RESPLOCK_BIN is {name!r}, which is not an executable: {_SET_VARIABLE}"
    elif sys.version_info < (3, 15):
        advice = f"{_INSTALL_PACKAGE} Alternatively, {_SET_VARIABLE}"
    else:
        advice = f"The server does not run on this Python, so {_SET_VARIABLE}"
    raise ModuleNotFoundError(
        f"resplock.testing needs a server, but only the client is installed. {advice}",
        name="resplock.server",
    ) from None
