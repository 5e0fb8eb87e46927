"""What docs/users.md and spec/access-rules.md promise after a revocation. It uses no server code."""

from typing import NamedTuple

from tests.campaigns.access.cases import Case, Login, Revocation, Source, State

OK, CLOSED = "OK", "closed"


class Outcome(NamedTuple):
    """What a client got: `OK`, an error code, or `closed`."""

    status: str
    """For INFO."""
    write: str
    """For LOCK.ACQUIRE."""


class Allowed(NamedTuple):
    """The permitted values for each field of an `Outcome`."""

    status: set[str]
    write: set[str]

    def violations(self, who: str, outcome: Outcome) -> list[str]:
        return [
            f"{who}: {name} got {got}, not {' or '.join(sorted(allowed))}"
            for name, got, allowed in zip(Outcome._fields, outcome, self, strict=True)
            if got not in allowed
        ]


def for_revoked(case: Case) -> Allowed:
    """Return the outcomes for a new connection that logs in as it did before the revocation."""
    if _has_no_users(case):
        return Allowed({"CLUSTERDOWN"}, {"CLUSTERDOWN"})
    # "The client is logged in as the user whose name matches the certificate, if that user is enabled."
    keeps_login = case.revocation in (Revocation.KEY, Revocation.COMMAND) or (
        case.revocation is Revocation.PASSWORD and case.login is Login.CERTIFICATE
    )
    if not keeps_login or case.state is State.EMPTIED:
        return _in_state(case, "NOAUTH", "NOAUTH")
    return _logged_in(case)


def for_granted(case: Case) -> Allowed:
    """Return the outcomes for a user that was created with the revocation. No node may lock everyone out."""
    if _has_no_users(case):
        return Allowed({"CLUSTERDOWN"}, {"CLUSTERDOWN"})
    if case.state is State.EMPTIED:
        return _in_state(case, "NOAUTH", "NOAUTH")
    return _in_state(case, OK, OK)


def for_connected(case: Case) -> Allowed:
    """Return the outcomes for a connection that logged in before the revocation."""
    # "Clients that are already logged in stay connected", unless their user is deleted.
    return (
        Allowed({CLOSED}, {CLOSED}) if case.revocation is Revocation.DELETION else _logged_in(case)
    )


def for_waiter(case: Case) -> str:
    """Return what a client that waited during the revocation gets when the lock is released."""
    # "A client that is waiting for a lock or an item is disconnected if it may no longer run that command."
    return OK if case.revocation in (Revocation.PASSWORD, Revocation.OFF) else CLOSED


def _logged_in(case: Case) -> Allowed:
    status = "NOPERM" if case.revocation is Revocation.COMMAND else OK
    write = "NOPERM" if case.revocation in (Revocation.KEY, Revocation.COMMAND) else OK
    return _in_state(case, status, write)


def _has_no_users(case: Case) -> bool:
    # "If that file is missing or invalid, the node rejects all clients until you correct it."
    if case.source is Source.INVALID_FILE:
        return True
    # After the loss of its log: "None, if it has a users file or `default` had been modified."
    return case.state is State.EMPTIED and (case.has_file or case.user == "default")


def _in_state(case: Case, status: str, write: str) -> Allowed:
    """Adapt the outcomes on a healthy node to the node's state."""
    if case.state in (State.LEADERLESS, State.EMPTIED, State.VERIFYING):
        # "They can call only RAFT.HEALTH, RAFT.STATUS and INFO. Other commands get -CLUSTERDOWN."
        # The docs do not say which error comes first if the user may not write anyway.
        return Allowed({status}, {"CLUSTERDOWN", write} - {OK})
    if case.state in (State.STUCK, State.RESYNCING) and write == OK:
        # Such a node need not serve a permitted write.
        return Allowed({status}, {OK, "CLUSTERDOWN", "BUSY", "LOADING"})
    return Allowed({status}, {write})
