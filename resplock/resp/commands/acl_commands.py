"""Declarations of the ACL commands, which manage users and permissions. Pure data."""

from functools import partial

from resplock import levels, limits
from resplock.resp.arguments import Integer, Text, Wording
from resplock.resp.command import Group, command, help_of
from resplock.resp.flags import ADMIN_ANYTIME, ANYTIME, Flag
from resplock.resp.notation import Glossary

_FLAGS = (Flag.NOSCRIPT, *ANYTIME)
_GLOSSARY = Glossary(
    "* username: The name of the user.",
    {
        "username": Text(most=limits.USER_NAME_BYTES_MAX),
        "username ...": Text(field="usernames", most=limits.USER_NAME_BYTES_MAX),
        "bits": Integer(
            least=1,
            most=4096,
            wording=Wording(
                out_of_range="ACL GENPASS argument must be the number of bits for the output password, a "
                "positive number up to 4096"
            ),
        ),
        "count-or-reset": Text(field="operation"),
        "rule ...": Text(field="rules"),
    },
)

_command = partial(command, group=Group.SERVER, flags=ADMIN_ANYTIME, glossary=_GLOSSARY)

COMMANDS = (
    _command(flags=())("""
        ACL
        Commands about users and their permissions.
        Depends on subcommand.
    """),
    _command(flags=_FLAGS)("""
        ACL CAT [category]
        Lists the ACL categories, or the commands in a category.
        * category (default all categories)
        -> array: The names, without the leading @.
        O(N) where N is the number of commands
    """),
    _command(since="0.3.0", level=levels.RELEASE_0_3)("""
        ACL DELUSER username [username ...]
        Deletes users, and closes their connections.
        * username ...: The names of the users.
        -> integer: The number of users that were deleted.
        O(U+C) where U is the number of users and C the number of connections
    """),
    _command(since="0.3.0")("""
        ACL DRYRUN username command [command ...]
        Checks whether a user may make a call, without making it.
        * command ...: The command and its arguments.
        -> simple string: OK, if the user may make the call.
        -> bulk string: Why it may not.
        O(N) where N is the number of the user's rules
    """),
    _command(flags=_FLAGS, since="0.3.0")("""
        ACL GENPASS [bits]
        Generates a random password.
        * bits (default 256): The number of random bits.
        -> bulk string: The password, in hexadecimal digits.
    """),
    _command(where={"username": Text()})("""
        ACL GETUSER username
        Lists the ACL rules of a user.
        -> map: The user.
        - flags (set): `on` or `off`, and `nopass` when no password is required.
        - passwords (array): The SHA-256 hash of each password.
        - commands (bulk string): The rules about commands.
        - keys (bulk string): The patterns of keys.
        - channels (bulk string): The patterns of channels.
        - selectors (array): The rules in parentheses, each with `commands`, `keys` and `channels`.
        - limits (map, optional): How much the user may use, by the names that follow `max-`; missing without
          limits.
        -> nil: The user doesn't exist.
        O(N) where N is the number of the user's rules
    """),
    help_of("ACL", Group.SERVER),
    _command()("""
        ACL LIST
        Returns the rules of all users, as in Redis's ACL files.
        -> array: One line for each user.
        O(N) where N is the number of users
    """),
    _command(since="0.3.0")("""
        ACL LOG [count-or-reset]
        Lists the latest calls and logins that this node has denied.
        * count-or-reset (default 10): How many entries to list; or RESET, to forget all entries.
        -> array: The latest entries, each a map with the fields of Redis 7.2.
        -> simple string: OK, for RESET.
        O(N) where N is the number of entries returned
    """),
    _command(since="0.3.0", level=levels.RELEASE_0_3)("""
        ACL SETUSER username [rule [rule ...]]
        Creates a user, or changes its rules.

        The change applies on all nodes. A new user is off and may do nothing.
        * rule ... (default none): The rules of Redis 7.2, and the limits `max-commands=`, `max-connections=`,
          `max-locks=` and `max-waiters=` with a number.
        -> simple string: OK.
        O(N+U+C) where N is the number of the user's rules, U the number of users and C the number of
            connections
    """),
    _command()("""
        ACL USERS
        Lists all usernames.
        -> array: The names, sorted.
        O(N) where N is the number of users
    """),
    _command(flags=_FLAGS)("""
        ACL WHOAMI
        Returns the username that the connection is authenticated as.
        -> bulk string: The name.
    """),
)
