"""The alphabets of the state machine's search.

    faults/A+B     owner `a` acquires with options A and B, and its requests are lost, stalled, repeated and
                   canceled; `b` competes
    mixed/A,B      the same, but some of `a`'s requests have A, and others have B
    compound/A+B   the options meet scripts, transactions and Redis commands
    releases/A     `a` acquires with option A, and its releases with REQUEST are lost, stalled and repeated
    renewals/C     the same faults for command C, while `a` changes its TTL with SEQUENCE
    ids/C          other commands reuse the ID of request C
    canceled/A     transactions acquire with A and then with another option, and cancel the second acquire
    others         several owners and lock types without faults, and faults of releases and renewals

All times are multiples of one tick, 5 seconds. The grace period of a disconnected waiter is two ticks.
"""

import itertools
from collections.abc import Iterable, Iterator

from resplock.resp.commands import find
from tests.simulation.explore.locks.steps import Action, Alphabet, Fate, Script, Step

TTL, WAIT = "TTL 10000", "WAIT 15000"
OPTIONS = {
    "TTL": "TTL 0",
    "WAIT": WAIT,
    "PRIORITY": "PRIORITY 1",
    "SHARED": "SHARED",
    "LIMIT": "LIMIT 1",
    "PERMITS": "LIMIT 2 PERMITS 2",
    "SLOT": "LIMIT 1 SLOT",
    "REENTRANT": "REENTRANT",
    "ONCLOSE": "ONCLOSE RELEASE",
    "DELAY": "DELAY 10000",
    "ATLEAST": "ATLEAST 15000",
    "META": "META 1 host h",
}
"""Each acquire option, as the alphabets use it. REQUEST is not here, because every faulty request has it."""
VARIANTS = {"ENQUEUE": "LOCK.ENQUEUE x", "MACQUIRE": "LOCK.MACQUIRE 2 x y"}
"""The other acquire commands, which are combined with the options as if they were options too."""
_OTHER_VALUES = {
    "plain": "",
    "short-DELAY": "DELAY 5000",
    "short-TTL": "TTL 5000",
    "short-SLOT": "LIMIT 1 SLOT DELAY 5000",
}
_MODES = ("SHARED", "LIMIT", "PERMITS", "SLOT")


def acquire(*features: str) -> str:
    """Return the command with these keys of `OPTIONS` and `VARIANTS`. Raises ValueError if there is none."""
    names = [VARIANTS[each] for each in features if each in VARIANTS] or ["LOCK.ACQUIRE x"]
    options = " ".join((OPTIONS | _OTHER_VALUES)[each] for each in features if each not in VARIANTS)
    declaration = find([names[0].split()[0].encode()])
    words = set(options.split())
    if len(names) > 1 or options.count("LIMIT") > 1:
        raise ValueError(f"{features} exclude each other")
    if any({each.first, each.second} <= words for each in declaration.conflicts):
        raise ValueError(f"{features} conflict")
    if not set(features) & OPTIONS.keys() <= option_keywords(names[0].split()[0]):
        raise ValueError(f"{names[0]} does not accept {features}")
    return f"{names[0]} $owner {'' if 'TTL' in words else TTL} {options}"


def option_keywords(name: str) -> set[str]:
    """Return the keywords of a command's options, from the declaration that its parser is generated from."""
    keywords, arguments = set(), list(find([name.encode()]).arguments)
    while arguments:
        argument = arguments.pop()
        arguments += argument.parts
        if argument.optional:
            keywords.add(argument.token or argument.parts[0].token)
    return keywords


def feature_sets() -> Iterator[tuple[str, ...]]:
    """Yield each feature, and each pair of features that one command can have."""
    for size in (1, 2):
        for features in itertools.combinations([*OPTIONS, *VARIANTS], size):
            try:
                acquire(*features)
            except ValueError:
                continue
            yield features


# --- steps ----------------------------------------------------------------------------------------


def sends(owners: str, *commands: str) -> list[Step]:
    """Return the steps in which each owner sends each command. `;` separates those of a transaction."""
    return [
        Step(Action.SEND, owner, tuple(each.split("; "))) for owner in owners for each in commands
    ]


def unreliable(*commands: str) -> list[Step]:
    """Return the steps in which `a` sends these commands, with every fault and every way to recover."""
    return [
        *(Step(Action.SEND, "a", (each,), fate) for each in commands for fate in Fate),
        *(Step(Action.RETRY, "a", fate=fate) for fate in (Fate.ANSWERED, Fate.STALLED)),
        Step(Action.ABANDON, "a"),
        *disconnects("a"),
    ]


def disconnects(owners: str) -> list[Step]:
    return [
        *(Step(Action.CLOSE, each) for each in owners),
        *(Step(Action.ARRIVE, number=n) for n in range(3)),
    ]


def scripts(*names: str) -> list[Step]:
    return [Step(Action.SEND, "r", script=SCRIPTS[name]) for name in names]


def with_request(command: str) -> str:
    return f"{command} REQUEST $request"


def releases(owners: str, features: Iterable[str] = ()) -> list[Step]:
    return sends(owners, RELEASE, *([RELEASE_Y] if "MACQUIRE" in features else []))


X, Y, BOTH = acquire(), f"LOCK.ACQUIRE y $owner {TTL}", acquire("MACQUIRE")
RELEASE, RELEASE_Y = "LOCK.RELEASE x $owner VERSION $x", "LOCK.RELEASE y $owner VERSION $y"
RENEW = f"LOCK.RENEW x $owner VERSION $x {TTL}"
KEEP_ALIVE = f"LOCK.KEEPALIVE $owner {TTL} VERSIONS 1 x $x"
KEEP_TTL = "LOCK.KEEPALIVE $owner VERSIONS 1 x $x"
EXTEND = "LOCK.RENEW x $owner VERSION $x TTL 20000 SEQUENCE $sequence"
SET, SET_Y = "SET x $owner PX 10000", "SET y $owner PX 10000"
TICKS = [Step(Action.TICK, number=5000), Step(Action.TICK, number=10_000)]
LAG = Step(Action.LAG, number=10_000)

_IF_MINE = "if redis.call('get','x') ~= ARGV[1] then return 0 end"
_IF_FREE = "if redis.call('exists','{}') == 1 then return 0 end".format
_SET = "redis.call('set','{}',ARGV[1],'px',10000)".format
_DEL = "redis.call('del','x')"
_PEEK = f"{_IF_FREE('y')} redis.call('get','x') {_SET('y')} return 1"
_FREES, _TAKES, _TAKES_Y = ("DELIFEQ x $owner", 1), (f"{SET} NX", b"OK"), (f"{SET_Y} NX", b"OK")
SCRIPTS = {
    "take": Script(f"{_IF_FREE('x')} {_SET('x')} return 1", (), (_TAKES,)),
    "unlock": Script(f"{_IF_MINE} return {_DEL}", ("x",), (_FREES,)),
    "swap": Script(f"{_IF_MINE} {_DEL} {_SET('x')} return 1", ("x",), (_FREES, _TAKES)),
    "move": Script(
        f"{_IF_MINE} {_IF_FREE('y')} {_DEL} {_SET('y')} return 1", (), (_FREES, _TAKES_Y)
    ),
    "both": Script(
        f"{_IF_FREE('x')} {_IF_FREE('y')} {_SET('x')} {_SET('y')} return 1", (), (_TAKES, _TAKES_Y)
    ),
    # Reading x can expire it, and so let a waiter for both keys have y, which the script has seen free.
    "peek": Script(_PEEK, (), (_TAKES_Y,)),
    "peek declared": Script(_PEEK, ("y", "x"), (_TAKES_Y,)),
    # It exceeds the step limit, and is rolled back.
    "endless": Script(f"{_IF_MINE} {_DEL} while true do redis.call('get','x') end", (), ()),
    "select": Script(
        f"redis.pcall('select',1) {_IF_FREE('x')} {_SET('x')} return 1", ("x",), (_TAKES,), 0
    ),
}


def _alphabet(name: str, *groups: Iterable[Step], database: int = 0) -> Alphabet:
    return Alphabet(name, tuple(dict.fromkeys(itertools.chain(*groups))), database)


# --- generated alphabets --------------------------------------------------------------------------


def _rival(features: Iterable[str]) -> list[Step]:
    """Return the steps of `b`, which waits in `a`'s mode, so that permits and slots are at stake."""
    modes = [each for each in features if each in _MODES and each != "SHARED"]
    return sends("b", acquire("WAIT", *modes), RELEASE)


def _faults(features: tuple[str, ...]) -> Alphabet:
    own = unreliable(with_request(acquire(*features))) + releases("a", features)
    return _alphabet(f"faults/{'+'.join(features)}", own, _rival(features), TICKS)


def _mixed(features: tuple[str, str]) -> Alphabet:
    own = unreliable(*(with_request(acquire(each)) for each in features)) + releases("a", features)
    return _alphabet(f"mixed/{','.join(features)}", own, _rival(features[:1]), TICKS)


def _compound(features: tuple[str, ...]) -> Alphabet:
    command = acquire(*features)
    may_block = "WAIT" in features or "ENQUEUE" in features
    # A transaction cannot wait.
    transactions = (
        [] if may_block else [f"{RELEASE}; {command}", f"{command}; LOCK.RELEASE x $owner"]
    )
    return _alphabet(
        f"compound/{'+'.join(features)}",
        sends("a", with_request(command), *transactions, f"{RELEASE}; DEL x"),
        [Step(Action.RETRY, "a"), *releases("a", features), *disconnects("a")],
        sends("r", f"{SET} NX", f"DEL x; LOCK.RENEW y $owner; {SET}"),
        scripts("swap", "unlock"),
        _rival(features),
        TICKS[1:],
    )


def _releases(feature: str) -> Alphabet:
    own = unreliable(with_request(RELEASE), with_request("LOCK.RELEASE x $owner"))
    return _alphabet(
        f"releases/{feature}", sends("a", acquire(feature)), own, _rival([feature]), TICKS[1:]
    )


def _canceled(feature: str, others: Iterable[str]) -> Alphabet:
    first, cancel = with_request(acquire(feature)), "LOCK.CANCEL x $owner REQUEST $previous"
    transactions = [f"{first}; {with_request(acquire(each))}; {cancel}" for each in others]
    own = sends("a", *transactions, RELEASE) + disconnects("a")
    return _alphabet(f"canceled/{feature}", own, _rival(()), TICKS[1:])


def _generated() -> Iterator[Alphabet]:
    yield from map(_faults, feature_sets())
    # PRIORITY and META do not change what a client believes, and a holder cannot change its mode.
    mixable = [
        each for each in ["plain", *OPTIONS, *VARIANTS] if each not in ("PRIORITY", "META", *_MODES)
    ]
    yield from map(_mixed, itertools.combinations(mixable, 2))
    yield from map(_mixed, [("plain", each) for each in _MODES])
    yield from map(
        _mixed, [("DELAY", "short-DELAY"), ("plain", "short-TTL"), ("SLOT", "short-SLOT")]
    )
    yield from map(_compound, feature_sets())
    immediate = [each for each in mixable if each not in ("WAIT", *VARIANTS)]
    yield from map(_releases, [*immediate, *_MODES])
    yield from (_canceled(each, immediate) for each in immediate)


# --- other alphabets ------------------------------------------------------------------------------


def _lock_types() -> Iterator[Alphabet]:
    waits, breaks = f"{X} {WAIT}", sends("r", "LOCK.BREAK x")
    yield _alphabet(
        "types/exclusive",
        sends("abc", waits, RELEASE),
        sends("a", X, RENEW, KEEP_ALIVE, f"{waits} PRIORITY 1"),
        sends("r", "LOCK.CANCEL x a"),
        disconnects("ab"),
        TICKS,
    )
    yield _alphabet("types/shared", sends("abc", waits, f"{waits} SHARED", RELEASE), breaks, TICKS)
    yield _alphabet(
        "types/semaphore",
        sends("abc", f"{waits} LIMIT 2", f"{waits} LIMIT 2 SLOT", RELEASE),
        sends("a", f"{waits} LIMIT 2 PERMITS 2", f"{waits} LIMIT 1 SLOT"),
        TICKS,
    )
    yield _alphabet(
        "types/multi-key",
        sends("abc", waits, f"{Y} {WAIT}", RELEASE, RELEASE_Y),
        sends("bc", f"{BOTH} {WAIT}"),
        sends("c", f"{waits} PRIORITY 1"),
        TICKS,
    )
    yield _alphabet(
        "types/cooldowns",
        sends("a", *(f"{X} {mode} DELAY 10000" for mode in ("", "SHARED", "LIMIT 2"))),
        sends("a", f"{waits} ATLEAST 15000", f"{X} LIMIT 2 ATLEAST 15000", RENEW, RELEASE),
        sends("b", waits, f"{waits} SHARED", f"{waits} LIMIT 2", RELEASE),
        breaks,
        TICKS,
    )
    yield _alphabet(
        "types/lost-release",
        sends("a", f"{X} LIMIT 2 ATLEAST 15000", f"{X} LIMIT 2", "LOCK.RELEASE x $owner"),
        TICKS,
    )


def _connections() -> Iterator[Alphabet]:
    tied, switch = acquire("ONCLOSE"), [Step(Action.SWITCH, "a")]
    rest = [*sends("a", RELEASE, RENEW), *_rival(()), TICKS[1]]
    stalls = [Step(Action.NODE_GONE, number=number) for number in range(2)]
    for name, commands in {
        "tied": [tied, X],
        "waiting": [f"{tied} {WAIT}", f"{X} {WAIT}"],
        "queued": [acquire("ENQUEUE", "ONCLOSE"), X],
    }.items():
        yield _alphabet(
            f"connections/{name}", unreliable(*map(with_request, commands)), switch, stalls, rest
        )
    yield _alphabet("connections/lag", unreliable(with_request(f"{tied} {WAIT}")), rest, [LAG])
    uses = sends("a", X, tied, with_request(tied), RENEW, KEEP_ALIVE, EXTEND)
    yield _alphabet("connections/renewed", uses, switch, disconnects("a"))


def _renewals() -> Iterator[Alphabet]:
    for name, command in {
        "RENEW": RENEW,
        "RENEW-without-options": "LOCK.RENEW x $owner",
        "SEQUENCE": f"{RENEW} SEQUENCE $sequence",
        "KEEPALIVE": KEEP_ALIVE,
        "ACQUIRE": with_request(acquire("short-TTL")),
    }.items():
        own = sends("a", X, EXTEND, KEEP_TTL) + unreliable(command)
        yield _alphabet(f"renewals/{name}", own, TICKS if name == "ACQUIRE" else TICKS[1:])


def _reused_ids() -> Iterator[Alphabet]:
    others = (X, Y, BOTH, RELEASE, "LOCK.RELEASE y $owner")
    for name, command, other_keys in (
        ("ENQUEUE", acquire("ENQUEUE"), "y"),
        ("SHARED", acquire("SHARED"), "y"),
        ("MACQUIRE", BOTH, ""),
        ("RELEASE", RELEASE, "xy"),
    ):
        # A cancellation is a misuse only for a key that the request does not acquire.
        reusing = [*others, *(f"LOCK.CANCEL {key} $owner" for key in other_keys)]
        yield _alphabet(
            f"ids/{name}",
            # An ID belongs to the command that arrives first, so no request is stalled.
            [each for each in unreliable(with_request(command)) if each.fate is not Fate.STALLED],
            [Step(Action.REUSE, "a", (each,)) for each in reusing],
            sends("a", acquire("DELAY")),
            sends("b", acquire("SHARED"), RELEASE),
            TICKS[1:],
        )


def _late_commands() -> Iterator[Alphabet]:
    rest = [*_rival(()), *TICKS]
    yield _alphabet(
        "late/release",
        sends("a", X, acquire("ATLEAST"), acquire("DELAY")),
        unreliable(RELEASE),
        rest,
    )
    yield _alphabet("late/renewal", sends("a", X, RELEASE), unreliable(RENEW, KEEP_ALIVE), rest)
    yield _alphabet(
        "late/reentrant-release",
        unreliable(with_request(acquire("REENTRANT")), with_request(RELEASE)),
        rest,
    )
    yield _alphabet(
        "late/multi-key",
        unreliable(with_request(BOTH), RELEASE),
        sends("a", RELEASE_Y, RENEW),
        sends("r", "LOCK.BREAK x"),
        TICKS,
    )


def _redis() -> Iterator[Alphabet]:
    waiters = (
        sends("a", f"{X} {WAIT}", RELEASE)
        + sends("b", f"{BOTH} {WAIT}", RELEASE, RELEASE_Y)
        + TICKS
    )
    take = sends("r", f"{SET} NX")
    writes = [f"{SET} XX", "DEL x", "DEL x y", "PEXPIRE x 5000", "DELIFEQ x $owner", "FLUSHDB"]
    steps = [
        "DEL x",
        SET,
        f"{SET} NX",
        f"{SET_Y} NX",
        X,
        "LOCK.RELEASE x $owner",
        "LOCK.RENEW y $owner",
    ]
    yield _alphabet("redis/strings", waiters, take, sends("r", *writes))
    yield _alphabet(
        "redis/scripts", waiters, take, scripts("take", "unlock", "swap", "move", "both")
    )
    yield _alphabet(
        "redis/rollback", waiters, take, scripts("endless", "swap"), [Step(Action.MEMORY)]
    )
    yield _alphabet(
        "redis/expiry-backlog",
        waiters,
        take,
        scripts("take", "both", "peek", "peek declared"),
        [LAG],
    )
    yield _alphabet("redis/databases", waiters, scripts("take", "select"), database=1)
    for size in (2, 3):
        transactions = ["; ".join(each) for each in itertools.permutations(steps, size)]
        yield _alphabet(f"redis/transactions-of-{size}", waiters, take, sends("r", *transactions))


def _operations() -> Iterator[Alphabet]:
    yield _alphabet(
        "operations/restore",
        sends("ab", X, with_request(BOTH), acquire("SHARED"), acquire("DELAY"), RELEASE, RELEASE_Y),
        [Step(Action.BACKUP), Step(Action.RESTORE), TICKS[1]],
    )
    yield _alphabet(
        "operations/memory-limit",
        unreliable(with_request(acquire("WAIT", "REENTRANT")), with_request(RELEASE)),
        [*_rival(()), Step(Action.MEMORY), TICKS[1]],
    )


ALPHABETS = {
    each.name: each
    for family in (
        _lock_types,
        _connections,
        _renewals,
        _reused_ids,
        _late_commands,
        _redis,
        _operations,
        _generated,
    )
    for each in family()
}
