"""Scripts and command sequences that produce particular records in the lock history."""

from redis.lock import Lock

from resplock.state.journal.sampling import BURST
from resplock.state.redis.native_hashes import NATIVE_SCRIPTS
from tests.unit.server.history.replica import Replica, cycles

REDISSON_ACQUIRE = NATIVE_SCRIPTS[0][0].encode()


def release_script(token: bytes) -> list[bytes]:
    """Return redis-py's command that releases the lock `k`."""
    return [b"EVAL", Lock.LUA_RELEASE_SCRIPT.encode(), b"1", b"k", token]


def make_wait(replica: Replica, key: str, wait_ms: int, holder: str = "importer") -> None:
    """Make the client `waiter` wait this long for a lock that `holder` holds."""
    replica.run(f"LOCK.ACQUIRE {key} a TTL 0", by=holder)
    replica.run(f"LOCK.ENQUEUE {key} b", by="waiter")
    replica.run(f"LOCK.RELEASE {key} a", f"LOCK.RELEASE {key} b", after_ms=wait_ms)


def exhaust_sampling(replica: Replica) -> None:
    """Use up the sampling budget, so that ordinary holds are not recorded."""
    replica.run(*cycles(BURST + 1))
    replica.run(*(f"LOCK.ACQUIRE k{n} me" for n in range(500)))
    replica.run(*(f"LOCK.RELEASE k{n} me" for n in range(500)), after_ms=500)
