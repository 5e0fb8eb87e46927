"""Permission checks for commands that can affect keys which they do not name.

Pure and deterministic. The node that receives a command checks the keys that it names. The other keys are
known only when the command is applied, so a restricted user's operation carries the user's name.

Invariant: from feature level RELEASE_0_7 on, no such operation changes a hold or a wait on a key that its
user may not write.
"""

from collections.abc import Callable, Sequence
from typing import Final

from resplock import operations as ops
from resplock.acl.catalog import LOCK_CANCEL, LOCK_KEEPALIVE, AclCommand
from resplock.acl.permissions import KeyAccess
from resplock.state.store import Store
from resplock.types import LockName, key_of

_DENIED: Final = ops.Rejected("No permissions to access a key that this command affects", "NOPERM")


def may_keep_alive(store: Store, user: bytes, name: LockName) -> bool:
    """Return whether LOCK.KEEPALIVE by this user may renew a hold on this key."""
    if store.legacy.keep_alive_checks_only_keys:
        return store.users.permissions(user).may_write(key_of(name))
    return _allows(store, user, LOCK_KEEPALIVE, (name,))


def write_filter(store: Store, sender: bytes) -> Callable[[LockName], bool]:
    """Return a predicate for the keys that a sender's user may write.

    It allows all keys if the user is not in the state: `default` then has full access, and the connections
    of a deleted user close before they get a reply.
    """
    client = ops.unpack_sender(sender)
    users = [] if client is None else store.users.with_truncated_name(client.user)
    permissions = [store.users.permissions(name) for name in users]
    return lambda name: all(each.may_write(key_of(name)) for each in permissions)


def cancel_denial(store: Store, operation: ops.Cancel) -> ops.Rejected | None:
    """Return an error if LOCK.CANCEL would cancel a LOCK.MACQUIRE that includes a forbidden key."""
    name, owner, request = operation.name, operation.owner, operation.request
    names: list[LockName] = []
    waiter = store.queues.find_waiter((name,), owner)
    # Without REQUEST, the command cancels any waiter of this owner.
    if waiter is not None and request in (b"", waiter.request):
        names += waiter.names
    cached = store.reply_cache.get(owner, request, (name,)) if request else None
    if cached is not None and name in cached.names:
        names += cached.names
    return None if _allows(store, operation.user, LOCK_CANCEL, names) else _DENIED


def unblock_denial(store: Store, operation: ops.Unblock) -> ops.Rejected | None:
    """Return an error if the target of CLIENT UNBLOCK is waiting for a forbidden key."""
    permissions = store.users.permissions(operation.user)
    names = awaited_keys(store, operation.client)
    return None if all(permissions.may_write(key_of(name)) for name in names) else _DENIED


def awaited_keys(store: Store, client: ops.ClientId) -> list[LockName]:
    """Return the keys of all the lock waits and blocking pops that end with a connection."""
    names: list[LockName] = []
    for index in store.queues.by_client.sorted_members(client):
        names += store.queues.entries[index].names
    for ticket in store.blocked_pops.by_client.sorted_members(client):
        if (pop := store.blocked_pops.waits.get(ticket)) is not None:
            names += pop.operation.names
    return names


def _allows(store: Store, user: bytes, command: AclCommand, names: Sequence[LockName]) -> bool:
    keys = [KeyAccess(key_of(name), False, True) for name in names]  # write access only
    return store.users.permissions(user).denial(command, (), keys, ()) is None
