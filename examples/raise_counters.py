"""Raise fencing counters in Redis to the highest token that resplock has issued, after a rollback.

Reads one counter's key per line from standard input, and never lowers a counter. See docs/migrating.md.

    REDIS     the URL of the Redis primary, or of any node of a Redis Cluster
    RESPLOCK  the URL of any resplock node
    FLOOR     optional: the value to raise the counters to; resplock is then not contacted
"""

import os
import sys

import redis

RAISE = """
if tonumber(redis.call('GET', KEYS[1]) or 0) < tonumber(ARGV[1]) then
    redis.call('SET', KEYS[1], ARGV[1])
end
"""


def main() -> None:
    floor = os.environ.get("FLOOR")
    if not floor:
        stats = redis.from_url(os.environ["RESPLOCK"], protocol=3).execute_command("LOCK.STATS")
        floor = stats[b"last_version"]
    server = redis.from_url(os.environ["REDIS"])
    if server.info().get("cluster_enabled"):
        server = redis.RedisCluster.from_url(os.environ["REDIS"])
    pipeline = server.pipeline(transaction=False)
    for key in sys.stdin.buffer.read().splitlines():
        pipeline.execute_command("EVAL", RAISE, 1, key, floor)
    print(f"checked {len(pipeline.execute())} counters")


if __name__ == "__main__":
    main()
