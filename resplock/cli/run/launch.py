"""Start processes: helpers, and the command as a shell would, without the Python interpreter's own state."""

import ctypes
import errno
import gc
import os
import signal
import socket
import warnings
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import NoReturn

from resplock.cli.common.prctl import set_process_name
from resplock.cli.run import procfs

CANNOT_EXECUTE = 126
NOT_FOUND = 127
_DEFAULT_PATH = b"/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""What dash searches if PATH is not set."""
_SHELL = b"/bin/sh"
_COERCED_LOCALES = (b"C.UTF-8", b"C.utf8", b"UTF-8")
"""The values that Python assigns to LC_CTYPE when it starts in the C locale (PEP 538)."""
_STDERR = 2


def caller_environment() -> dict[bytes, bytes]:
    """Return the environment as it was before Python's locale coercion."""
    # `os.execve` rejects a variable with an empty name.
    environment = {name: value for name, value in os.environb.items() if name}
    if environment.get(b"LC_CTYPE") in _COERCED_LOCALES and (
        entries := procfs.initial_environment()
    ):
        original = [entry.partition(b"=")[2] for entry in entries if entry.startswith(b"LC_CTYPE=")]
        if original:
            environment[b"LC_CTYPE"] = original[0]
        else:
            del environment[b"LC_CTYPE"]
    return environment


def fork() -> int:
    """Fork. The child must not use anything that another thread may have locked, such as a connection."""
    with warnings.catch_warnings():
        # Python warns if there are threads.
        warnings.simplefilter("ignore", DeprecationWarning)
        return os.fork()


def start_helper(
    title: bytes,
    serve: Callable[[socket.socket], None],
    detach: bool = False,
    keep: Sequence[int] = (),
) -> tuple[int, socket.socket]:
    """Run `serve` in a child that has only a socket and `keep` open. Return its PID and the other end.

    title: its name and command line, so that `pkill -f resplock` does not reach it. Requires Linux.
    detach: give it a session of its own. Otherwise, it exits unless it can set its title.
    Raises OSError if no process can be created.
    """
    parent_end, helper_end = socket.socketpair()
    with helper_end:
        if not (pid := fork()):
            try:
                gc.disable()  # finalizers would close descriptors again
                for descriptor in set(_open_descriptors()) - {helper_end.fileno(), *keep}:
                    with suppress(OSError):
                        os.close(descriptor)
                if detach:
                    os.setsid()
                if _set_title(title) or detach:
                    helper_end.send(b"\1")
                    serve(helper_end)
            finally:
                os._exit(0)
    parent_end.recv(1)  # the helper is ready, or has exited
    return pid, parent_end


def _set_title(title: bytes) -> bool:
    """Replace the process's name and command line, as setproctitle(3) does. Return whether that worked."""
    set_process_name(title)
    addresses = procfs.argument_addresses()
    # The title and its null byte must fit in the memory of the original arguments.
    if fits := len(addresses) > len(title):
        ctypes.memmove(addresses.start, title.ljust(len(addresses), b"\0"), len(addresses))
    return fits


def _open_descriptors() -> list[int]:
    """Return this process's file descriptors, including the closed one that was used to list them."""
    try:
        return [int(name) for name in os.listdir("/dev/fd")]
    except OSError:
        return list(range(256))  # a guess; callers ignore descriptors that are not open


def close_inherited_descriptors() -> None:
    """Close this process's copies of the command's descriptors, except standard error.

    Otherwise the other end of a pipe would not notice when the command closes its end.
    """
    with open(os.devnull, "r+b", buffering=0) as null:
        for descriptor in _open_descriptors():
            with suppress(OSError):
                if descriptor < _STDERR:
                    # Keep 0 and 1 occupied, so that a new socket cannot become a standard stream.
                    os.dup2(null.fileno(), descriptor)
                elif descriptor > _STDERR and os.get_inheritable(descriptor):
                    os.close(descriptor)  # Python's own descriptors are never inheritable


def execute(command: Sequence[str], environment: Mapping[bytes, bytes]) -> NoReturn:
    """Replace this process with the command. On failure, print the reason and exit with 126 or 127."""
    arguments = [os.fsencode(argument) for argument in command]
    path = _find(arguments[0], environment.get(b"PATH", _DEFAULT_PATH))
    if path is None:
        _fail(arguments[0], "command not found", NOT_FOUND)
    try:
        try:
            os.execve(path, arguments, environment)
        except OSError as error:
            if error.errno != errno.ENOEXEC or b"\0" in _first_line(path):
                raise
            # POSIX: a text file without a #! line is a shell script.
            os.execve(_SHELL, [_SHELL, b"--", path, *arguments[1:]], environment)
    except FileNotFoundError as error:
        _fail(arguments[0], _missing_interpreter(path) or os.strerror(error.errno or 0), NOT_FOUND)
    except OSError as error:
        number = errno.EISDIR if os.path.isdir(path) else error.errno or 0
        _fail(arguments[0], os.strerror(number), CANNOT_EXECUTE)


def _find(name: bytes, search_path: bytes) -> bytes | None:
    """Return the first executable file with this name in PATH, or else the first file of any kind."""
    if b"/" in name:
        return name
    # As in a shell, an empty PATH entry means the current directory.
    candidates = [os.path.join(directory or b".", name) for directory in search_path.split(b":")]
    files = [path for path in candidates if os.path.isfile(path)]
    executables = [path for path in files if os.access(path, os.X_OK)]
    return next(iter(executables or files), None)


def _first_line(path: bytes) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.readline(256)
    except OSError:
        return b""


def _missing_interpreter(path: bytes) -> str:
    """Explain why exec reported ENOENT for a file that exists. Return "" if the file does not exist."""
    line = _first_line(path)
    if not line.startswith(b"#!"):
        return "its dynamic loader was not found" if line else ""
    interpreter = os.fsdecode(line[2:].strip(b" \t\n").split(b" ")[0])
    hint = " (the file has CRLF line endings)" if interpreter.endswith("\r") else ""
    return f"interpreter {interpreter!r} not found{hint}"


def _fail(name: bytes, reason: str, status: int) -> NoReturn:
    signal.signal(signal.SIGPIPE, signal.SIG_IGN)  # keep the status if standard error has no reader
    with suppress(OSError):
        os.write(_STDERR, b"resplock: %b: %b\n" % (name, os.fsencode(reason)))
    os._exit(status)
