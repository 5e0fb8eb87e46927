"""Structured logging to stderr, one event per line, and the server's other console output.

I/O layer. Logging never blocks or raises (see `streams`), so the code after a log call always runs. The
number of dropped lines is logged as soon as the stream is writable again.
"""

import atexit
import json
import logging
import os
import sys
import threading
from types import TracebackType
from typing import TextIO, cast, override

import structlog

from resplock.errors import StorageError
from resplock.system.streams import StandardStream, reserve_standard_fds

logger = structlog.get_logger()

EXIT_FAILED = 1
_STDOUT_FD, _STDERR_FD = 1, 2
_LEVELS = {"debug": 10, "info": 20, "warning": 30, "error": 40, "critical": 50}
_add_time = structlog.processors.TimeStamper(fmt="iso", utc=True)
_JSON = structlog.processors.JSONRenderer(ensure_ascii=False)
_level = 0
AUDIT = "audit"
"""The event name of audit lines, which are logged at every level; see the `audit` module."""


def set_level(level: str) -> None:
    """Set the minimum log level (`debug` .. `error`)."""
    global _level
    _level = _LEVELS[level]


def _filter_by_level(
    _: object, method: str, event: structlog.typing.EventDict
) -> structlog.typing.EventDict:
    if _LEVELS.get(method, _level) < _level and event["event"] != AUDIT:
        raise structlog.DropEvent
    return event


def _render_json(_: object, method: str, event: structlog.typing.EventDict) -> str:
    """Return an event as JSON that escapes only unprintable characters, so that grep finds any name."""
    line = str(_JSON(None, method, event))
    if line.isprintable():
        return line
    return "".join(each if each.isprintable() else json.dumps(each)[1:-1] for each in line)


def configure(level: str, log_format: str) -> None:
    """Set the log level (`debug` .. `error`) and the format (`text` or `json`) of the process."""
    global _is_json
    _is_json = log_format == "json"
    # If stdout or stderr is closed, a data file could get its descriptor and receive log lines.
    reserve_standard_fds()
    set_level(level)
    shared: list[structlog.typing.Processor] = [
        _filter_by_level,
        structlog.processors.add_log_level,
        _add_time,
    ]
    rendered: list[structlog.typing.Processor] = (
        [structlog.processors.format_exc_info, _render_json]
        if _is_json
        else [
            structlog.dev.ConsoleRenderer(
                colors=os.isatty(_STDERR_FD),
                exception_formatter=structlog.dev.plain_traceback,
            )
        ]
    )
    structlog.configure(
        processors=shared + rendered,
        # `_filter_by_level` filters instead, because cached loggers would miss a change of level.
        wrapper_class=structlog.make_filtering_bound_logger(logging.NOTSET),
        logger_factory=structlog.WriteLoggerFactory(cast(TextIO, _output(_STDERR_FD))),
        cache_logger_on_first_use=True,
    )
    _capture_python_output()


def print_line(line: str) -> None:
    """Print a line to stdout without blocking, as a JSON event if the log format is `json`."""
    if _is_json:
        event = _add_time(None, "info", {"event": line, "level": "info"})
        line = _render_json(None, "info", event)
    _output(_STDOUT_FD).write(line + "\n")


def log_fatal(reason: str, bug: BaseException | None = None) -> None:
    """Report a fatal error: as `resplock: REASON` in a text log, or as an event in a JSON log.

    Waits briefly for the output to be flushed.

    bug: an exception whose traceback the JSON event includes.
    """
    errors = _output(_STDERR_FD)
    errors.drain()  # makes room in the queue
    if _is_json:
        logger.critical("fatal error", reason=reason, exc_info=bug)
    else:
        errors.write(f"resplock: {reason}\n")
    errors.drain()


def exit_with_error(error: Exception) -> None:
    """Log the error and exit the process immediately, even if logging fails."""
    # A storage error explains itself. Anything else is a bug, and needs its traceback.
    bug = None if isinstance(error, StorageError) else error
    try:
        if not _is_json:  # in a JSON log, `log_fatal` writes this event
            logger.critical("fatal error", reason=str(error), exc_info=bug)
        log_fatal(str(error), bug)
    finally:
        os._exit(EXIT_FAILED)


def format_dropped_lines(lines: int) -> str | None:
    """Return the log line that reports `lines` dropped lines, or None if warnings are disabled."""
    formatter = structlog.wrap_logger(structlog.ReturnLogger())
    line: str | None = formatter.warning("dropped log lines that could not be written", count=lines)
    return line


def lines_lost() -> int:
    """Return the number of log lines dropped since the process started."""
    errors = _outputs.get(_STDERR_FD)
    return errors.lost if errors else 0


_is_json = False
_outputs: dict[int, StandardStream] = {}
"""The process's output streams by file descriptor, shared by all loggers."""


def _output(fd: int) -> StandardStream:
    if fd not in _outputs:
        _outputs[fd] = output = StandardStream(
            fd, format_dropped_lines if fd == _STDERR_FD else None
        )
        atexit.register(output.drain)
    return _outputs[fd]


# --- output of Python and libraries ----------------------------------------------------------------


class _Forwarder(logging.Handler):
    """Forwards standard `logging` records, mainly from asyncio, to structlog."""

    @override
    def emit(self, record: logging.LogRecord) -> None:
        logger.log(record.levelno, record.getMessage(), exc_info=record.exc_info)


def _capture_python_output() -> None:
    logging.basicConfig(handlers=[_Forwarder()], level=logging.WARNING)
    logging.captureWarnings(True)
    sys.excepthook = _log_uncaught
    threading.excepthook = _handle_thread_error


def _handle_thread_error(args: threading.ExceptHookArgs) -> None:
    if isinstance(args.exc_value, AssertionError):  # see `server.process.assertions`
        exit_with_error(args.exc_value)
    _log_uncaught(args.exc_type, args.exc_value, args.exc_traceback)


def _log_uncaught(
    kind: type[BaseException], error: BaseException | None, trace: TracebackType | None
) -> None:
    logger.critical("unhandled exception", exc_info=(kind, error, trace))
