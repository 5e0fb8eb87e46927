"""The commands for tests that send every command to a fake server."""

from resplock.resp.commands import COMMANDS

NEEDS_REAL_SERVER = (
    "RAFT.",
    "LOCK.HISTORY",
    "LOCK.WAITS",
    "BGSAVE",
    "BGREWRITEAOF",
    "TIME",
    "DEBUG SLEEP",
)
"""Local commands that the fake server cannot run. They submit no operation on a key."""


ALL_COMMANDS = [each for command in COMMANDS.values() for each in command.walk()]
"""Every command and subcommand."""
