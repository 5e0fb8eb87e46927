"""The dimensions of the matrix, and a deterministic selection of cases that covers all their pairs."""

from enum import StrEnum
from itertools import combinations, product
from typing import NamedTuple


class State(StrEnum):
    """The state of the node that clients log in to."""

    STARTING = "starting"
    """It was down during the revocation, and clients connect before it has caught up."""
    LEADERLESS = "leaderless"
    """It applied the revocation and many writes after its last snapshot, and then restarted alone."""
    EMPTIED = "emptied"
    """It applied the revocation, and then restarted alone and without its log."""
    VERIFYING = "verifying"
    """It was restored, and has not heard from the other listed nodes."""
    RESTORED = "restored"
    """It was restored as a single node."""
    STUCK = "stuck"
    """It failed to apply a command that precedes the revocation."""
    RESYNCING = "resyncing"
    """It diverged before the revocation, and is waiting for a snapshot."""


class Login(StrEnum):
    AUTH = "auth"
    HELLO = "hello"
    CERTIFICATE = "certificate"
    DEFAULT = "default"
    """AUTH with only a password."""
    ANONYMOUS = "anonymous"
    """No login, because `default` needs no password."""


class Source(StrEnum):
    """Where the user's rules come from, before and after the revocation."""

    COMMANDS = "commands"
    SETTING = "setting"
    """`requirepass`, or its absence, and then ACL SETUSER."""
    FILE = "file"
    FIRST_FILE = "first-file"
    """ACL SETUSER, and then the first users file. A backup is one of 0.5.0, which has no users files."""
    INVALID_FILE = "invalid-file"
    """A users file, and then one with an error, which a restored node gets."""


class Revocation(StrEnum):
    PASSWORD = "password"
    OFF = "off"
    DELETION = "deletion"
    KEY = "key"
    COMMAND = "command"


class Case(NamedTuple):
    state: State
    login: Login
    source: Source
    revocation: Revocation

    def __str__(self) -> str:
        return "/".join(self)

    @property
    def user(self) -> str:
        """The user whose access is revoked."""
        return "default" if self.login in (Login.DEFAULT, Login.ANONYMOUS) else "app"

    @property
    def is_restored(self) -> bool:
        return self.state in (State.VERIFYING, State.RESTORED)

    @property
    def has_file(self) -> bool:
        return self.source not in (Source.COMMANDS, Source.SETTING)

    @property
    def is_possible(self) -> bool:
        if self.source is Source.INVALID_FILE and not self.is_restored:
            return False  # on any other node, an invalid file revokes nothing
        if self.revocation is Revocation.DELETION:
            # `default` always exists, and a file deletes only the users of an earlier file.
            return self.user != "default" and self.source not in (Source.SETTING, Source.FIRST_FILE)
        return self.user == "default" or self.source is not Source.SETTING


POSSIBLE = [
    case
    for values in product(State, Login, Source, Revocation)
    if (case := Case(*values)).is_possible
]


def covering(strength: int, candidates: list[Case]) -> list[Case]:
    """Greedily select cases until they have every combination of `strength` values that `candidates` have."""
    combinations_of = {case: set(combinations(enumerate(case), strength)) for case in candidates}
    missing = set().union(*combinations_of.values())
    selected = []
    while missing:
        selected.append(max(candidates, key=lambda case: len(combinations_of[case] & missing)))
        missing -= combinations_of[selected[-1]]
    return selected


PAIRWISE = covering(2, POSSIBLE)
SLICE = covering(1, PAIRWISE)
"""The cases that CI runs. They have every value of every dimension."""
