"""Give a server a users file, and check which logins it accepts."""

from hashlib import sha256
from itertools import count
from pathlib import Path

from tests.framework.process import ServerProcess
from tests.framework.wire import ErrorReply


def password_hash(password: str) -> str:
    """Return the ACL rule that adds this password by its hash."""
    return "#" + sha256(password.encode()).hexdigest()


_versions = count()


def mount_users_file(server: ServerProcess, text: str) -> Path:
    """Replace a server's users file as the kubelet does, by swapping the symlink to its directory."""
    secret = server.directory / "secret"
    version = secret / f"..{next(_versions)}"
    version.mkdir(parents=True)
    (version / "users").write_text(text)
    (secret / "..next").symlink_to(version.name)
    (secret / "..next").rename(secret / "..data")
    if not (secret / "users").is_symlink():
        (secret / "users").symlink_to("..data/users")
    return secret / "users"


def log_in(server: ServerProcess, user: str, password: str) -> str:
    """Return `OK`, or the error code of AUTH."""
    with server.wire(password="") as wire:
        reply = wire.call("AUTH", user, password)
    return reply.code if isinstance(reply, ErrorReply) else str(reply)
