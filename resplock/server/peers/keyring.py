"""The keys that a node presents to its peers and trusts, and whether its peer port requires them.

I/O layer. `password_tls` turns the keys into TLS contexts, and `server.peer_protection` decides when they
change. A peer port is *closed* if it rejects plaintext, and *open* otherwise.

A password only introduces a node. Members then remember (*pin*) each other's own keys, so their links do not
depend on any password. A revoked password can therefore be dropped immediately, even while a member is down.
"""

import hashlib
import secrets
import ssl
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

from msgspec.structs import replace

from resplock.errors import StorageError
from resplock.server.disk.file_contents import PeerKeys
from resplock.server.disk.files import storage_errors
from resplock.server.disk.small_files import PEER_KEYS

_KEY_BYTES = 31
"""One byte less than the order of P-256, so that every value is a valid private key."""
_SALT = b"resplock peer key 1"
"""Fixed, because a node with an empty disk knows nothing but the password."""
_ITERATIONS = 600_000


def derive_key(password_hash: str) -> str:
    """Return the key for a password's SHA-256, which is all that a users file contains.

    Slow on purpose, so call it in a thread. All releases must compute the same result.
    """
    return hashlib.pbkdf2_hmac(
        "sha256", password_hash.encode(), _SALT, _ITERATIONS, _KEY_BYTES
    ).hex()


class KeyContext(ssl.SSLContext):
    """A TLS context for a `Keyring`'s keys."""

    revocations = 0
    """The value of `Keyring.revocations` when the context was built."""


class Keyring:
    """One node's keys. Without arguments, it is empty and open, and stores nothing."""

    def __init__(
        self,
        stored: PeerKeys | None = None,
        scratch: Path | None = None,
        fail: Callable[[Exception], None] | None = None,
    ) -> None:
        """scratch: the data directory, or any directory for temporary files if `fail` is None.
        fail: handles a write error. If None, changes are not stored, and errors are raised.
        """
        self.stored = stored or PeerKeys()
        self._scratch = scratch
        self._fail = fail
        self.password_keys: tuple[str, ...] = ()
        """The keys of the passwords that admit a node."""
        self.contexts: tuple[KeyContext, KeyContext] | None = None
        """The contexts for accepting and for dialing. None while there is no key to trust."""
        self.revocations = 0
        """How often a password has been dropped from `password_keys`."""
        self.may_close = True
        """False while the cluster has no password to protect, so that `close` does nothing."""

    @property
    def is_closed(self) -> bool:
        return self.stored.is_closed

    def set_passwords(
        self, configured: Iterable[str], replicated: Iterable[str], revoked: Iterable[str]
    ) -> None:
        """Set the keys of the passwords; see `PeerKeys`. configured: those in this node's settings."""
        stored = replace(self.stored, replicated=tuple(replicated), revoked=tuple(revoked))
        keys = {*stored.replicated, *(key for key in configured if key not in stored.revoked)}
        if not keys.issuperset(self.password_keys):
            self.revocations += 1
        self._use(stored, tuple(sorted(keys)))

    def pin(self, id: str, public_key: str) -> None:
        """Trust a member's own key from now on, in place of its previous one."""
        members = {**self.stored.members, id: public_key}
        self._use(replace(self.stored, members=members), self.password_keys)

    def keep_pins(self, ids: Collection[str]) -> None:
        """Forget the keys of all other nodes."""
        members = {id: key for id, key in self.stored.members.items() if id in ids}
        self._use(replace(self.stored, members=members), self.password_keys)

    def close(self) -> None:
        """Reject plaintext, also after a restart. A node that has no password to present stays open."""
        if self.may_close and self.password_keys:
            self._use(replace(self.stored, is_closed=True), self.password_keys)

    def reopen(self) -> None:
        """Accept plaintext again."""
        self._use(replace(self.stored, is_closed=False), self.password_keys)

    def _use(self, stored: PeerKeys, password_keys: tuple[str, ...]) -> None:
        has_keys = bool(password_keys or stored.members)
        if has_keys and not stored.own:
            stored = replace(stored, own=secrets.token_hex(_KEY_BYTES))
        previous, self.stored = self.stored, stored
        has_changed = (password_keys, stored.members) != (self.password_keys, previous.members)
        self.password_keys = password_keys
        try:
            if has_changed or (has_keys and self.contexts is None):
                self.contexts = self._build_contexts() if has_keys else None
            if stored != previous and self._fail is not None:
                assert self._scratch is not None
                PEER_KEYS.write(self._scratch, stored)
        except StorageError as error:
            if self._fail is None:
                raise
            self._fail(error)

    def _build_contexts(self) -> tuple[KeyContext, KeyContext]:
        # Imported lazily, to save memory on nodes without a password.
        from resplock.server.peers.password_tls import load_identity

        contexts = KeyContext(ssl.PROTOCOL_TLS_SERVER), KeyContext(ssl.PROTOCOL_TLS_CLIENT)
        contexts[0].num_tickets = 0  # nodes do not resume sessions
        for context in contexts:
            context.revocations = self.revocations
        members = self.stored.members.values()
        with storage_errors(self._scratch or Path("$TMPDIR"), "write a temporary file in it"):
            load_identity(contexts, self.stored.own, self.password_keys, members, self._scratch)
        return contexts
