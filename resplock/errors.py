"""The exception hierarchy.

    ResplockError
    ├── CommandError         a command cannot be executed; becomes a RESP error reply
    │   └── LimitExceeded        it exceeds a limit that Redis does not have
    ├── ProtocolError        a client sent invalid RESP; one error reply, then the connection closes
    ├── ConfigError          a setting is invalid; names the setting, its value and the allowed values
    └── StorageError         the data directory is unusable; the process exits with status 1
        ├── DirectoryInUse       another process has locked it
        ├── UnsupportedFormat    it needs a different release
        ├── CorruptLog           the middle of the log is corrupt
        ├── CorruptSnapshot      no snapshot that the log depends on is readable
        └── LostEntries          the log is missing acknowledged entries

Pure. These exceptions cover client errors, operator errors and disk failures. Our own bugs use `assert`.
"""


class ResplockError(Exception):
    """The base class of all exceptions that resplock raises deliberately."""


class CommandError(ResplockError):
    """A command cannot be executed. `code` is the error reply's prefix, such as `ERR` or `NOAUTH`.

    The text may contain client input; the encoder removes CR, LF and NUL from it.
    """

    def __init__(self, text: str, code: str = "ERR") -> None:
        super().__init__(text)
        self.code = code
        self.text = text


class LimitExceeded(CommandError):
    """A command exceeds a resplock limit that Redis does not have."""


class ProtocolError(ResplockError):
    """A client sent invalid RESP, or input that Redis also rejects. The connection is closed."""


class ConfigError(ResplockError):
    """A setting has an invalid value."""


class StorageError(ResplockError):
    """The data directory cannot be used, or a write or sync to it failed."""


class DirectoryInUse(StorageError):
    """Another process holds the data directory's lock."""


class UnsupportedFormat(StorageError):
    """The data has a format or a feature level that this release does not support."""


class CorruptLog(StorageError):
    """Log records are corrupt."""


class CorruptSnapshot(StorageError):
    """A snapshot that the log depends on cannot be read."""


class LostEntries(StorageError):
    """The log is missing acknowledged entries: it ends before the position in the mark file."""
