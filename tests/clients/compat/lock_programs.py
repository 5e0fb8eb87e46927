"""Suites that run the lock program with libraries for languages other than Python.

programs/locking.py has the test cases, and programs/adapters.py describes how they drive a library.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

from tests.clients.compat import parsing
from tests.clients.compat.modes import BOTH_SIZES, EACH_WAY, WITH_TLS
from tests.clients.compat.suite import PROGRAMS, Mode, Run, Suite
from tests.framework.fetching import build
from tests.framework.origins import Debian, Go, Maven, Npm, Origin, Replayed

LOCK_PROGRAM = "lock program"


def _adapter(run: Run, users: str, *command: str) -> list[str]:
    """Return the command that runs the lock program with an adapter. See programs/adapters.py."""
    return [
        *(sys.executable, str(PROGRAMS / "adapters.py"), users, *command),
        *(run.mode.way, *(f"{host}:{port}" for host, port in run.seeds)),
    ]


def python_library(name: str, origin: Origin, *, program: str) -> Suite:
    """Return the suite for a Python lock library that runs in an adapter."""
    source = str(PROGRAMS / f"{program}.py")
    return Suite(
        library=name,
        origin=origin,
        what=LOCK_PROGRAM,
        modes=EACH_WAY,
        command=lambda run: _adapter(run, "threads", sys.executable, source),
        parse=parsing.json_lines,
    )


def _go_library(
    name: str,
    *packages: str,
    program: str,
    shares: Sequence[str] = (),
    modes: Sequence[Mode] = EACH_WAY,
) -> Suite:
    """Return the suite for a Go lock library."""
    sources = [PROGRAMS / "go" / f"{each}.go" for each in ("serving", *shares, program)]

    def target(run: Run) -> Path:
        return run.fetched.source / program

    def prepare(run: Run) -> None:
        command = ["go", "build", "-o", str(target(run))]
        build(target(run), sources, command, run.fetched.source)

    return Suite(
        library=name,
        origin=Go(packages),
        what=LOCK_PROGRAM,
        modes=modes,
        command=lambda run: _adapter(run, "threads", str(target(run))),
        parse=parsing.json_lines,
        prepare=prepare,
    )


_GO_REDIS = "github.com/redis/go-redis/v9@v9.24.0"
GO_LIBRARIES = (
    _go_library(
        *("go-redis", _GO_REDIS),
        program="go_redis",
        shares=["connecting"],
        modes=(*EACH_WAY, *WITH_TLS),
    ),
    _go_library(
        *("redsync", "github.com/go-redsync/redsync/v4@v4.18.1", _GO_REDIS),
        program="redsync",
        shares=["connecting"],
    ),
    _go_library(
        *("bsm/redislock", "github.com/bsm/redislock@v0.9.4", _GO_REDIS),
        program="redislock",
        shares=["connecting"],
    ),
    _go_library("rueidislock", "github.com/redis/rueidis@v1.0.80", program="rueidislock"),
)


def java_library(
    name: str, *packages: str, program: str, shares: Sequence[str] = (), words: Sequence[str] = ()
) -> Suite:
    """Return the suite for a Java lock library."""
    common = ("Locks", "Serving")
    sources = [PROGRAMS / "java" / f"{each}.java" for each in (*common, *shares, program)]

    def classes(run: Run) -> Path:
        return run.fetched.packages.parent / "classes"

    def classpath(run: Run) -> str:
        return f"{classes(run)}:{run.fetched.packages}/*"

    def prepare(run: Run) -> None:
        command = ["javac", "-proc:none", "-nowarn", "-d", str(classes(run)), "-cp", classpath(run)]
        build(classes(run) / f"{program}.class", sources, command, run.fetched.source)

    return Suite(
        library=name,
        origin=Maven(packages),
        what=LOCK_PROGRAM,
        modes=EACH_WAY,
        command=lambda run: _adapter(
            run, "threads", "java", "-cp", classpath(run), program, *words
        ),
        parse=parsing.json_lines,
        prepare=prepare,
    )


_LETTUCE = "io.lettuce:lettuce-core:7.5.0.RELEASE"
JAVA_LIBRARIES = (
    java_library("Lettuce", _LETTUCE, program="LettuceLocks", shares=["ByHand"]),
    java_library("Jedis", "redis.clients:jedis:7.5.3", program="JedisLocks", shares=["ByHand"]),
    *(
        java_library(
            f"Spring Integration, {words}",
            "org.springframework.integration:spring-integration-redis:7.0.8",
            _LETTUCE,
            program="SpringIntegrationLocks",
            shares=["SpringConnecting"],
            words=[words],
        )
        for words in ("SPIN_LOCK", "PUB_SUB_LOCK")
    ),
    java_library(
        "ShedLock",
        "net.javacrumbs.shedlock:shedlock-provider-redis-spring:7.10.1",
        _LETTUCE,
        program="ShedLocks",
        shares=["SpringConnecting"],
    ),
)


def node_library(
    name: str, *packages: str, program: str, modes: Sequence[Mode] = EACH_WAY
) -> Suite:
    """Return the suite for a Node.js lock library."""
    source = str(PROGRAMS / "node" / f"{program}.cjs")
    return Suite(
        library=name,
        origin=Npm(packages),
        what=LOCK_PROGRAM,
        modes=modes,
        command=lambda run: _adapter(run, "threads", "node", source),
        parse=parsing.json_lines,
    )


NODE_LIBRARIES = (
    node_library("node-redlock", "redlock@4.2.0", "ioredis@5", program="redlock"),
    node_library(
        "redis-semaphore", "redis-semaphore@5.8.0", "ioredis@5", program="redis_semaphore"
    ),
    node_library(
        "redlock-universal", "redlock-universal@0.8.5", "ioredis@5", program="redlock_universal"
    ),
    node_library(
        "@sesamecare-oss/redlock",
        "@sesamecare-oss/redlock@1.4.0",
        "ioredis@5",
        program="sesamecare_redlock",
    ),
    node_library(
        *("simple-redis-mutex", "simple-redis-mutex@3.0.0", "redis@6.3.1"),
        program="simple_redis_mutex",
        modes=BOTH_SIZES,
    ),
    node_library("syncguard", "syncguard@2.5.2", "ioredis@5", program="syncguard"),
    node_library("Bottleneck", "bottleneck@2.19.5", "ioredis@5", program="bottleneck"),
)


def _php_library(name: str, *packages: str, program: str) -> Suite:
    """Return the suite for a PHP lock library."""

    def command(run: Run) -> list[str]:
        source = str(PROGRAMS / "php" / f"{program}.php")
        libraries = str(run.fetched.packages / "usr" / "share" / "php")
        return _adapter(run, "processes", "php", source, libraries)

    return Suite(
        library=name,
        origin=Debian(packages),
        what=LOCK_PROGRAM,
        modes=EACH_WAY,
        command=command,
        parse=parsing.json_lines,
    )


PHP_LIBRARIES = (
    _php_library("phpredis", "php-redis=5.3.*", program="phpredis"),
    _php_library("Predis", "php-predis=1.1.*", program="predis"),
    _php_library("Symfony Lock", "php-symfony-lock=5.4.*", "php-psr-log", program="symfony"),
    _php_library(
        "Laravel's `Cache::lock`, `Redis::funnel` and `Redis::throttle`",
        *("php-illuminate-cache=8.83.*", "php-illuminate-redis", "php-illuminate-support"),
        *("php-illuminate-contracts", "php-illuminate-collections", "php-illuminate-macroable"),
        *("php-predis", "php-nesbot-carbon", "php-doctrine-inflector", "php-voku-portable-ascii"),
        *("php-psr-container", "php-psr-simple-cache", "php-symfony-translation"),
        *("php-symfony-translation-contracts", "php-symfony-deprecation-contracts"),
        program="laravel",
    ),
)

# --- libraries that are not in these package registries -------------------------------------------


def _replayed_library(name: str, version: str) -> Suite:
    """Return a suite that replays a library's commands. See programs/replayed.py."""
    return Suite(
        library=name,
        origin=Replayed((name, version)),
        what="replayed commands",
        modes=BOTH_SIZES,
        command=lambda run: [sys.executable, str(PROGRAMS / "replayed.py"), name],
        parse=parsing.json_lines,
    )


REPLAYED_LIBRARIES = (
    _replayed_library("DistributedLock", "1.1.1"),
    _replayed_library("RedLock.net", "2.3.2"),
    _replayed_library("StackExchange.Redis", "3.1"),
    _replayed_library("redis-semaphore (Ruby)", "0.3.1"),
    _replayed_library("redlock-rb", "2.0.6"),
)
