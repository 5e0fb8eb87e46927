"""The loads: what resplock is sent, and what Redis and RedisRaft are sent for the same purpose."""

import argparse
import fnmatch
import hashlib
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from bench.systems.security import KEY_PREFIX, RULES, USER
from bench.systems.servers import BenchError
from bench.width.recording import KEY, recording_of
from bench.width.replay import CONNECTION, ID, ID_LENGTH, LOGIN, NUMBER, Plan, Step, pipelined, step
from resplock import limits

FRESH = f"{KEY_PREFIX}:{ID}"
"""A new key for each cycle."""
OWN = f"{KEY_PREFIX}:{CONNECTION}"
"""A key for each connection."""
SHARED = f"{KEY_PREFIX}:shared"
LONGEST = FRESH + "k" * (limits.KEY_BYTES_MAX - len(f"{KEY_PREFIX}:") - ID_LENGTH)
HOUR_MS = 3_600_000
SCANNED_LOCKS = 100_000

OK, ONE, NIL = "+OK ", ":1 ", "$-1 "
GRANTED, RELEASED = "~ granted ~ version :", "~ released "

type Planner = Callable[[], Plan]
"""Returns a plan, after recording its library if necessary. Raises BenchError."""


class Load(NamedTuple):
    """One row of the results."""

    description: str
    ours: Planner
    theirs: Planner | None = None
    """The load on Redis and RedisRaft, if it is not the same."""


# --- recorded commands ----------------------------------------------------------------------------


def recorded(library: str, kind: str, *replies: str, key: str = FRESH) -> Plan:
    """Return a library's cycle on `key`, with the expected reply to each command."""
    recording = recording_of(library, kind)
    if len(recording.commands) != len(replies):
        raise BenchError(f"{library} sent {len(recording.commands)} commands, not {len(replies)}")
    cycle = [
        Step([[word.replace(KEY, key) for word in command]], [reply])
        for command, reply in zip(recording.commands, replies, strict=True)
    ]
    return Plan(cycle, scripts=recording.scripts, library=f"{library} {recording.version}")


redis_py = partial(recorded, "redis-py", "plain", OK, ONE)
python_redis_lock = partial(recorded, "python-redis-lock", "signaling", NIL, OK, ":0 ")
redis_semaphore = partial(recorded, "redis-semaphore", "semaphore", ONE, ONE)
funnel = partial(recorded, "Laravel", "funnel", f"$~ {KEY_PREFIX}:", ONE)
redislock = partial(recorded, "bsm/redislock", "plain", OK, ONE)


def redlock(keys: int) -> Plan:
    return recorded("node-redlock", str(keys), f":{keys} ", f":{keys} ")


def redisson(kind: str, key: str = FRESH, acquired: str = NIL, released: str = ONE) -> Plan:
    return recorded("Redisson", kind, acquired, released, ONE, key=key)


def redisson_semaphore() -> Plan:
    plan = recorded("Redisson", "semaphore", ONE, ONE, NIL, key=SHARED)
    return plan._replace(fill=plan.cycle[:1], fill_count=1, cycle=plan.cycle[1:])


def redisson_readers() -> Plan:
    return with_holders(redisson("read", SHARED, released=":0 "), 100)


def redis_py_renewals() -> Plan:
    plan = recorded("redis-py", "renewed", OK, ONE, ONE)
    acquire, renew, _ = (
        each._replace(commands=[[word.replace(ID, CONNECTION) for word in each.commands[0]]])
        for each in plan.cycle
    )
    return plan._replace(setup=[acquire], cycle=[renew])


def redis_py_rejections() -> Plan:
    plan = with_holders(redis_py(key=SHARED), 1)
    return plan._replace(cycle=[plan.cycle[0]._replace(replies=[NIL])])


def with_holders(plan: Plan, holders: int) -> Plan:
    """Add holders that run the cycle's first step, and never release."""
    return plan._replace(fill=plan.cycle[:1], fill_count=holders)


# --- commands without a library -------------------------------------------------------------------


def acquire(key: str, options: str = "", owner: str = ID, ttl_ms: int = 30_000) -> Step:
    return step(f"LOCK.ACQUIRE {key} {owner} TTL {ttl_ms} {options}", GRANTED)


def release(key: str, options: str = "") -> Step:
    return step(f"LOCK.RELEASE {key} {ID} {options}", RELEASED)


def set_nx(key: str, value: str = ID, ttl_ms: int = 30_000) -> Step:
    return step(f"SET {key} {value} NX PX {ttl_ms}", OK)


def lock_cycle(key: str = FRESH, options: str = "") -> Plan:
    return Plan([acquire(key, options), release(key)])


def set_cycle(key: str = FRESH, value: str = ID) -> Plan:
    return Plan([set_nx(key, value), step(f"DEL {key}", ONE)])


def official_cycle() -> Plan:
    cycle = [acquire(FRESH, f"REQUEST {ID}"), release(FRESH, f"VERSION {NUMBER}")]
    return Plan(cycle, setup=[step("HELLO 3", "%")])


def multi_key_cycle(count: int) -> Plan:
    keys = [f"{FRESH}:{index}" for index in range(count)]
    acquire_all = step(f"LOCK.MACQUIRE {count} {' '.join(keys)} {ID} TTL 30000", GRANTED)
    return Plan([acquire_all, pipelined(*map(release, keys))])


def semaphore_cycle() -> Plan:
    return with_holders(Plan([acquire(SHARED, "LIMIT 1000", ID, HOUR_MS), release(SHARED)]), 500)


def rejections() -> Plan:
    attempt = acquire(SHARED, f"REQUEST {ID}")._replace(replies=["~ held "])
    return Plan([attempt], fill=[acquire(SHARED, ttl_ms=HOUR_MS)], fill_count=1)


def on_held_lock(command: str, reply: str) -> Plan:
    """Repeat a command on a lock that the connection holds."""
    return Plan([step(command, reply)], setup=[acquire(OWN, "", CONNECTION, HOUR_MS)])


def get() -> Plan:
    return Plan([step(f"GET {OWN}", f"${ID_LENGTH} ")], setup=[set_nx(OWN, CONNECTION, HOUR_MS)])


def per_connection(planner: Planner) -> Plan:
    plan = planner()
    return plan._replace(cycle=[LOGIN, *plan.cycle], reconnects=True)


def transactions() -> Plan:
    def transaction(first: str, second: str, replies: str) -> Step:
        queued = (step(each, "+QUEUED ") for each in (first, second))
        return pipelined(step("MULTI", OK), *queued, step("EXEC", f"*2 {replies}"))

    lock = transaction(f"SETNX {FRESH} {ID}", f"PEXPIRE {FRESH} 30000", ONE + ONE)
    return Plan([lock, transaction(f"GET {FRESH}", f"DEL {FRESH}", f"${ID_LENGTH} ~ {ONE}")])


def scan() -> Plan:
    page = step(f"SCAN {NUMBER} COUNT 1000", "*2 $~ ")._replace(scanned_keys=SCANNED_LOCKS)
    batch = pipelined(*(set_nx(f"{FRESH}:{index}", ID, HOUR_MS) for index in range(25)))
    return Plan([page], fill=[batch], fill_count=SCANNED_LOCKS // 25, connections=1)


_METADATA = f"META {limits.METADATA_PAIRS_MAX} " + " ".join(
    f"{index:0{limits.METADATA_KEY_BYTES_MAX}} {'v' * limits.METADATA_VALUE_BYTES_MAX}"
    for index in range(limits.METADATA_PAIRS_MAX)
)


def large_values() -> Plan:
    value = "v" * 200_000
    steps = set_cycle(value=value).cycle
    return Plan([steps[0], step(f"GET {FRESH}", f"${len(value)} "), steps[1]])


_TOGGLE_SCRIPT = """
local lock, owner = KEYS[1], ARGV[1]
if redis.call('hexists', lock, owner) == 0 then
    if redis.call('exists', lock) ~= 0 then
        return 0
    end
    redis.call('hset', lock, owner, 1)
    return redis.call('pexpire', lock, tonumber(ARGV[2]))
end
redis.call('hdel', lock, owner)
return 2 + redis.call('publish', 'unlocked:' .. lock, owner)
"""
"""Acquires a lock and returns 1, or releases it and returns 2. It is no library's, so it is interpreted."""


def script_cycle() -> Plan:
    sha = hashlib.sha1(_TOGGLE_SCRIPT.encode(), usedforsecurity=False).hexdigest()
    command = f"EVALSHA {sha} 1 {FRESH} {ID} 30000"
    return Plan([step(command, ONE), step(command, ":2 ")], scripts=[_TOGGLE_SCRIPT])


# --- variants -------------------------------------------------------------------------------------


def shaped(planner: Planner, connections: int, depth: int = 1) -> Plan:
    return planner()._replace(connections=connections, depth=depth)


def logged_in(planner: Planner) -> Plan:
    plan = planner()
    return plan if plan.logs_in else plan._replace(setup=[LOGIN, *plan.setup])


def restricted(name: str) -> Load:
    """Return a variant of a load, for a user who is limited to a key prefix."""
    _, ours, theirs = LOADS[name]
    description = f"`{name}` as a restricted user"
    return Load(description, partial(logged_in, ours), partial(logged_in, theirs or ours))


LOADS: dict[str, Load] = {
    "plain": Load(
        "`LOCK.ACQUIRE` and `LOCK.RELEASE`, against `SET NX` and `DEL`", lock_cycle, set_cycle
    ),
    "official": Load("The official clients' cycle, against redis-py", official_cycle, redis_py),
    # RedisRaft runs one command per connection at a time, so a pipeline would leave it mostly idle.
    "official-pipelined": Load(
        "`official`, 64 at a time on one connection, against redis-py on 64",
        partial(shaped, official_cycle, connections=1, depth=64),
        redis_py,
    ),
    "redis-py": Load("redis-py's lock", redis_py),
    "redis-py-single": Load(
        "redis-py's lock on one connection", partial(shaped, redis_py, connections=1)
    ),
    "script": Load("An interpreted script with seven calls per cycle", script_cycle),
    "redisson-lock": Load("Redisson's lock", partial(redisson, "plain")),
    "redisson-fair": Load("Redisson's fair lock", partial(redisson, "fair")),
    "redisson-read": Load("Redisson's read lock", partial(redisson, "read")),
    "redisson-write": Load("Redisson's write lock", partial(redisson, "write")),
    # Its token counter never expires, so the connections reuse their keys.
    "redisson-fenced": Load("Redisson's fenced lock", partial(redisson, "fenced", OWN, "*2 :-1 :")),
    "redisson-semaphore": Load("Redisson's semaphore", redisson_semaphore),
    "redisson-readers": Load("Redisson's read lock with 100 other readers", redisson_readers),
    "python-redis-lock": Load("python-redis-lock", python_redis_lock),
    "node-redlock": Load("node-redlock 5", partial(redlock, 1)),
    "redis-semaphore": Load("redis-semaphore's semaphore", redis_semaphore),
    "laravel-funnel": Load("Laravel's funnel", funnel),
    "bsm-redislock": Load("bsm/redislock", redislock),
    "wait": Load(
        "`WAIT` on a free lock, against redis-py",
        partial(lock_cycle, options="WAIT 10000"),
        redis_py,
    ),
    "macquire-5": Load(
        "`LOCK.MACQUIRE` of 5 keys, against node-redlock",
        partial(multi_key_cycle, 5),
        partial(redlock, 5),
    ),
    "macquire-100": Load(
        "`LOCK.MACQUIRE` of 100 keys, against node-redlock",
        partial(multi_key_cycle, 100),
        partial(redlock, 100),
    ),
    "limit": Load(
        "`LIMIT` with 500 holders, against redis-semaphore",
        semaphore_cycle,
        lambda: with_holders(redis_semaphore(key=SHARED), 500),
    ),
    "rejected": Load(
        "A rejected acquire with `REQUEST`, against redis-py", rejections, redis_py_rejections
    ),
    "renew": Load(
        "`LOCK.RENEW`, against redis-py",
        partial(
            on_held_lock,
            f"LOCK.RENEW {OWN} {CONNECTION} VERSION {NUMBER} TTL {HOUR_MS}",
            f"~ ttl_ms :{HOUR_MS} ",
        ),
        redis_py_renewals,
    ),
    "lock-check": Load(
        "`LOCK.CHECK`, against `GET`", partial(on_held_lock, f"LOCK.CHECK {OWN} {NUMBER}", ONE), get
    ),
    "lock-get": Load(
        "`LOCK.GET`, against `GET`", partial(on_held_lock, f"LOCK.GET {OWN}", "~ exclusive "), get
    ),
    "get": Load("`GET`", get),
    "connect": Load(
        "Connect, `AUTH`, redis-py's cycle, and close", partial(per_connection, redis_py)
    ),
    "multi": Load("Two transactions: `SETNX` and `PEXPIRE`, then `GET` and `DEL`", transactions),
}
"""The loads by name, in the order in which they run."""
LOADS |= {
    f"restricted-{name}": restricted(name)
    for name in ("official", "redisson-fair", "redisson-readers", "bsm-redislock")
}
# These are last, because the systems compact their data for a while afterward.
LOADS |= {
    "scan": Load(f"`SCAN` of {SCANNED_LOCKS:,} locks with `COUNT 1000`, on one connection", scan),
    "long-keys": Load(
        "`plain` with 1 KiB keys", partial(lock_cycle, LONGEST), partial(set_cycle, LONGEST)
    ),
    "metadata": Load(
        "`plain` with 10 KiB of metadata, against a value of that size",
        partial(lock_cycle, options=_METADATA),
        partial(set_cycle, value="v" * 10240),
    ),
    "large-values": Load("`SET`, `GET` and `DEL` of 200 KB", large_values),
}


def preparation(plan: Plan) -> Step:
    """Return the commands that delete a system's data, and create the plan's user and scripts."""
    # The last pattern is for the keys in which Redisson keeps each reader's timeout.
    user = step(f"ACL SETUSER {USER} {' '.join(RULES)} ~{{{KEY_PREFIX}*", OK)
    scripts = (Step([["SCRIPT", "LOAD", each]], ["$40 "]) for each in plan.scripts)
    return pipelined(step("FLUSHALL", OK), *[user] * plan.logs_in, *scripts)


def matching(names: list[str], text: str) -> list[str]:
    """Return the names that match a list of glob patterns. Raises argparse.ArgumentTypeError."""
    matches = []
    for pattern in text.split(","):
        if not (found := fnmatch.filter(names, pattern)):
            raise argparse.ArgumentTypeError(f"no load matches {pattern!r}: {', '.join(names)}")
        matches += found
    return list(dict.fromkeys(matches))


def help_text(descriptions: dict[str, str]) -> str:
    """Format the loads for `--help`."""
    lines = (f"  {name:29}{text.replace('`', '')}" for name, text in descriptions.items())
    return "\n".join(["loads:", *lines])


class Program(NamedTuple):
    """A command line, of which the time from start to exit is measured."""

    description: str
    resplock: str
    etcdctl: str


PROGRAMS = {
    "cli-run": Program(
        "`resplock run`, against `etcdctl lock`",
        "run --lock job -- true",
        "lock job true",
    ),
    "cli-status": Program(
        "`resplock status`, against `etcdctl endpoint status`",
        "status",
        "endpoint status --cluster",
    ),
}
