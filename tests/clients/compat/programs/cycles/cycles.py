"""Lock cycles with redis-py and python-redis-lock. See ../../cycles.py."""

import sys

import redis

TTL_S = 3600

kind, port, *keys = sys.argv[1:]
client = redis.Redis("127.0.0.1", int(port))
for key in keys:
    if kind == "signaling":
        import redis_lock

        with redis_lock.Lock(client, key, expire=TTL_S):
            pass
    else:
        with client.lock(key, timeout=TTL_S) as lock:
            if kind == "renewed":
                lock.reacquire()
