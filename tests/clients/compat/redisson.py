"""Redisson suites: a program that uses its lock objects, and its own lock tests from release 4.7.0.

Redisson's tests start Redis containers. programs/redisson redirects them to the server under test.
"""

import re
import subprocess
from pathlib import Path

from tests.clients.compat import parsing
from tests.clients.compat.modes import BOTH_SIZES, EACH_WAY
from tests.clients.compat.servers import ONE_NODE, REDIS
from tests.clients.compat.suite import PROGRAMS, Run, Suite
from tests.framework.origins import Git, Maven

_REDISSON = "org.redisson:redisson:4.8.0"


def _program(run: Run) -> list[str]:
    server = {REDIS: "redis", ONE_NODE: "node"}.get(run.mode.server, "cluster")
    return [
        *("java", "-cp", f"{run.fetched.packages}/*", str(PROGRAMS / "RedissonLocks.java")),
        *(server, run.mode.way, *(f"redis://{host}:{port}" for host, port in run.seeds)),
    ]


REDISSON = Suite(
    library="Redisson",
    origin=Maven((_REDISSON,)),
    what="a program that uses each of its lock objects",
    modes=EACH_WAY,
    command=_program,
    parse=parsing.json_lines,
    deadline_s=600.0,
)

# --- its own tests --------------------------------------------------------------------------------

_TESTED = re.compile(
    r"Redisson(Lock|LockRx|LockReactive|LockExpirationRenewal|FairLock|ReadWriteLock|FencedLock|SpinLock"
    r"|MultiLock|FasterMultiLock|NonReentrantLock|NonReentrantFairLock|Semaphore"
    r"|PermitExpirableSemaphore|CountDownLatch|CountDownLatchConcurrent|RateLimiter)Test"
)
_TRANSPORTS = ("epoll", "kqueue", "io_uring")
_SHARED = ("BaseConcurrentTest", "BaseReactiveTest", "BaseRxTest", "RedissonRunnable")
_CHANGED = (
    (r"org\.testcontainers\.shaded\.", ""),
    # One test leaks a thread that spins on a core.
    (r"while \(true\) \{\s*// doSomething", "while (!Thread.interrupted()) {"),
    # testMultiRead sleeps for as long as its other thread, and then expects that thread to have unlocked.
    (r"Thread\.sleep\(1000\);(?=\s*Assertions\.assertFalse\(readLock2\.get)", "t.join();"),
    # testLockAcquiredTimeoutDrift_Descrete expects two TTLs to differ, but can read both in one millisecond.
    (
        r"(?=thirdTTL = .*\s.*\s*Assertions\.assertTrue\(thirdTTL < secondTTLAgain)",
        "Thread.sleep(2); ",
    ),
)
_TIMING = "some tests depend on timing"


def _classes(run: Run) -> Path:
    return run.scratch / "classes"


def _compile(run: Run) -> None:
    """Compile the lock tests, with our classes in place of those that start containers."""
    copies = run.scratch / "copies"
    copies.mkdir()
    for file in (run.fetched.source / "redisson" / "src" / "test").rglob("*.java"):
        if _TESTED.fullmatch(file.stem) or file.stem in _SHARED:
            text = file.read_text()
            for pattern, instead in _CHANGED:
                text = re.sub(pattern, instead, text)
            (copies / file.name).write_text(text)
    assert any(copies.iterdir()), f"no lock tests in {run.fetched.source}"
    sources = [*copies.iterdir(), *(PROGRAMS / "redisson").iterdir()]
    command = [
        "javac",
        "-proc:none",
        "-nowarn",
        "-d",
        _classes(run),
        "-cp",
        f"{run.fetched.packages}/*",
    ]
    subprocess.run([*command, *sources], check=True, capture_output=True)


def _tests(run: Run) -> list[str]:
    nodes = [f"redis://{host}:{port}" for host, port in run.addresses]
    return [
        *("java", "-cp", f"{_classes(run)}:{run.fetched.packages}/*", f"-Dserver={run.url[:-2]}"),
        f"-Dnodes={'' if run.mode.server == REDIS else ','.join(nodes)}",
        *("org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner"),
        *(f"--scan-classpath={_classes(run)}", f"--reports-dir={run.report}", "--details=none"),
    ]


REDISSON_TESTS = Suite(
    library="Redisson",
    origin=Maven(
        (
            _REDISSON,
            "org.junit.platform:junit-platform-console-standalone:1.13.4",
            "org.assertj:assertj-core:3.27.7",
            "org.awaitility:awaitility:4.3.0",
            "org.jooq:joor:0.9.15",
            # Redisson's client loads all of these classes, whichever transport it uses.
            *(f"io.netty:netty-transport-classes-{each}:4.2.18.Final" for each in _TRANSPORTS),
        ),
        Git("https://github.com/redisson/redisson", "0c286e86eb813a26222b3dc281f0ca368dd46561"),
    ),
    what="its own tests of them",
    modes=BOTH_SIZES,
    command=_tests,
    parse=lambda report, printed: parsing.junit(report / "TEST-junit-jupiter.xml", printed),
    prepare=_compile,
    known={
        # The threads read the count when notified that it may be 0, and the test reads it concurrently.
        "testMultiAwait": _TIMING,
        # These check for a keyspace event without waiting for it, and sometimes fail on Redis too.
        "Listener() expected: ": _TIMING,
        # These compare TTLs with fixed values, which allows as little as 10 ms for two commits.
        "TimeoutDrift_Descrete() Expected": _TIMING,
        # Both of its checks allow 10 ms between a lock's log entry and the reply to PTTL, which includes a
        # disk sync.
        "testRemainTimeToLive() Expecting actual: 35": _TIMING,
        "testRemainTimeToLive() Expecting actual: 29": _TIMING,
        # A waiter that gets the lock 20 ms after its expiry fails an assertion and keeps the lock, so the
        # main thread cannot unlock it. It can fail on Redis too.
        "FairLockTest.testExpire() attempt to unlock": _TIMING,
        # If the writer tries while the second reader holds the lock, it sleeps for that reader's 10 s, and
        # the test waits only 6 s. It can fail on Redis too.
        "testReadLockLeaseTimeoutDiffThreadsRRW": _TIMING,
        # Twenty readers must wake up, lock and unlock within 200 ms, which fails on a busy machine.
        "testWriteRead() Expecting value to be true": _TIMING,
        # Another thread must complete three commands within 50 ms.
        "testMultiRead() Cannot invoke": _TIMING,
        # The limiter times requests and these tests time replies, so a slow reply shortens an interval.
        "RateLimiterTest.testConcurrency": _TIMING,
        # An interrupt after 5 ms can cancel the unlock, and the client then keeps renewing the lock. On
        # Redis, an earlier interrupt has the same effect.
        "testLockIsNotRenewedAfterInterruptedTryLock": _TIMING,
        # This checks the client's own renewal list while 16 threads change it. It can fail on Redis too.
        "testConcurrencyTryLockUnLock": _TIMING,
        # A fair lock test interrupts a waiter, whose client can keep the subscription for later tests.
        'Expecting empty but was: ["redisson_lock__channel:{test-fair-lock}': _TIMING,
        # The client sends EXISTS to a follower, which may have stored the grant but not yet applied it.
        "SpinLockTest.testInCluster() Expecting value": "`isLocked()` can be stale in cluster mode",
        "testTokenIncrease": "`RFencedLock` tokens start above 1",
        "testRateValue": "`RRateLimiter` grants fewer permits per second",
    },
    deadline_s=3600.0,
)
