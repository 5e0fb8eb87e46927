"""`--retry-safe-prefix` lets a client repeat a SET NX whose reply was lost."""

import redis

from tests.framework.fixtures import MakeCluster
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually
from tests.framework.wire import by_field


def version(client: redis.Redis, key: str) -> int:
    return int(by_field(client.execute_command("LOCK.GET", key))["version"])


def lose_the_reply(node: ServerProcess, key: str, token: str) -> None:
    """Send SET NX, and disconnect before the reply arrives."""
    with node.wire() as wire:
        wire.send("SET", key, token, "NX", "PX", 30_000)


def test_repeated_set_nx_with_same_token_succeeds_under_prefix(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, "--retry-safe-prefix=lock:").start()
    for number, node in enumerate(cluster):
        key, beside = f"lock:{number}", f"other:{number}"
        with redis.Redis(host=node.host, port=node.port) as client:
            lose_the_reply(node, key, "token")
            eventually(lambda key=key, client=client: client.get(key) == b"token")
            granted = version(client, key)
            lock = client.lock(key, timeout=10)
            assert lock.do_acquire("token"), "the same request"
            assert not lock.do_acquire("another"), "another one"
            assert client.set(key, "token", nx=True, px=60_000)
            assert client.pttl(key) > 30_000
            assert client.setnx(key, "token")
            assert version(client, key) == granted
            assert client.set(beside, "token", nx=True, px=30_000)
            assert client.set(beside, "token", nx=True, px=30_000) is None, "as in Redis"
