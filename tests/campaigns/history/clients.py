"""The client libraries, behind one interface.

A method returns whether it succeeded, and raises one of `ERRORS` if the outcome is unknown. The libraries for
Node.js and Java run as adapters, with the protocol of tests/clients/compat/programs/adapters.py.
"""

import json
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.exceptions import LockNotOwnedError
from redis.retry import Retry

import resplock
from tests.campaigns.history.journal import Identity
from tests.clients.compat.redisson import REDISSON
from tests.clients.compat.suite import PROGRAMS
from tests.framework.fetching import build, fetch
from tests.framework.origins import Maven, Npm
from tests.framework.process import environment
from tests.framework.waiting import DEADLINE_S

ADAPTERS = Path(__file__).parent / "adapters"
IOREDIS = Npm(("ioredis@6.0.0",))
USER = "shipping"
"""The ACL user of the Python clients."""
PASSWORD = "history"


class AdapterError(Exception):
    """An adapter's library raised an error."""


ERRORS = (redis.RedisError, OSError, AdapterError)


def connect(port: int, user: str, name: str) -> redis.Redis:
    """Return a client that reports a lost reply, instead of resending the command."""
    return redis.Redis(
        "127.0.0.1",
        port,
        username=user,
        password=PASSWORD,
        client_name=name,
        protocol=3,
        decode_responses=True,
        socket_timeout=3 * DEADLINE_S,
        retry=Retry(NoBackoff(), 0),
    )


class Client:
    """A client that holds at most one lock at a time. The owner is `prefix` followed by a number."""

    identity: Identity
    prefix: str
    fates: Sequence[str] = ("released", "expired", "broken")
    """The ways in which the workload ends this client's holds."""
    can_renew = True
    version: int | None = None
    """The fencing token of the current hold, if the library reports it."""

    def acquire(self, key: str, number: int, ttl_ms: int, wait_ms: int) -> bool:
        """Acquire a lock. A `ttl_ms` of 0 means no expiry."""
        raise NotImplementedError

    def renew(self) -> bool:
        raise NotImplementedError

    def release(self) -> bool:
        raise NotImplementedError

    def disconnect(self) -> None:
        """Close the connections. The next call reconnects."""
        raise NotImplementedError

    def close(self) -> None:
        self.disconnect()


def _prefix(name: str) -> str:
    """Return an owner prefix that is long enough for a masked owner to keep four characters."""
    return f"{name}-0123456789-"


class _PythonLock(Client):
    """A lock class with the interface of redis-py's Lock."""

    def __init__(self, ports: Sequence[int], identity: Identity) -> None:
        self.identity, self.prefix = identity, _prefix(identity.name)
        self._clients = [connect(port, USER, identity.name) for port in ports]

    def _new_lock(self, key: str, ttl_s: float | None) -> redis.lock.Lock | resplock.Lock:
        raise NotImplementedError

    def acquire(self, key: str, number: int, ttl_ms: int, wait_ms: int) -> bool:
        self._lock = self._new_lock(key, ttl_ms / 1000 or None)
        token = f"{self.prefix}{number}"
        return self._lock.acquire(
            blocking=wait_ms > 0, blocking_timeout=wait_ms / 1000 or None, token=token
        )

    def renew(self) -> bool:
        return self._if_owned(self._lock.reacquire)

    def release(self) -> bool:
        return self._if_owned(self._lock.release)

    def _if_owned(self, method: Callable[[], object]) -> bool:
        try:
            method()
        except LockNotOwnedError:
            return False
        return True

    def disconnect(self) -> None:
        for client in self._clients:
            client.connection_pool.disconnect()


class RedisPy(_PythonLock):
    fates = (*Client.fates, "deleted", "crashed")

    def __init__(self, ports: Sequence[int], number: int) -> None:
        super().__init__(
            ports[:1], Identity("redis-py", USER, f"redispy{number}", "exclusive", False)
        )

    def _new_lock(self, key: str, ttl_s: float | None) -> redis.lock.Lock:
        return self._clients[0].lock(key, timeout=ttl_s, sleep=0.025, thread_local=False)


class Resplock(_PythonLock):
    def __init__(self, ports: Sequence[int], number: int) -> None:
        super().__init__(
            ports, Identity("resplock.Lock", USER, f"native{number}", "exclusive", True)
        )

    def _new_lock(self, key: str, ttl_s: float | None) -> resplock.Lock:
        return resplock.Lock(self._clients, key, ttl_s, auto_renew=False, thread_local=False)

    @property
    def version(self) -> int | None:
        return self._lock.version


class OnClose(Client):
    """LOCK.ACQUIRE with ONCLOSE RELEASE, which no lock class offers."""

    fates = ("disconnected",)
    can_renew = False

    def __init__(self, ports: Sequence[int], number: int) -> None:
        self.identity = Identity("ONCLOSE", USER, f"session{number}", "exclusive", True)
        self.prefix = _prefix(self.identity.name)
        self._client = connect(ports[0], USER, self.identity.name)

    def acquire(self, key: str, number: int, ttl_ms: int, wait_ms: int) -> bool:
        options = ("TTL", ttl_ms, "WAIT", wait_ms, "ONCLOSE", "RELEASE")
        reply = self._client.execute_command(
            "LOCK.ACQUIRE", key, f"{self.prefix}{number}", *options
        )
        return reply["status"] == "granted"

    def disconnect(self) -> None:
        self._client.connection_pool.disconnect()


class _Adapter(Client):
    """A library in another process."""

    def __init__(self, command: Sequence[str], variables: Mapping[str, str]) -> None:
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment(variables),
            text=True,
        )
        self.prefix = json.loads(self._process.stdout.readline())["prefix"]

    def acquire(self, key: str, number: int, ttl_ms: int, wait_ms: int) -> bool:
        self._arguments = f"{key},{number},{wait_ms} {ttl_ms}"
        return self._ask("take")

    def renew(self) -> bool:
        return self._ask("extend")

    def release(self) -> bool:
        return self._ask("release")

    def _ask(self, verb: str) -> bool:
        print("user", verb, self._arguments, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, f"the {self.identity.library} adapter has exited"
        if line.startswith("user error") and "IllegalMonitorStateException" not in line:
            raise AdapterError(line)
        return line == "user yes\n"

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


class Ioredis(_Adapter):
    """It sets no client name, so the history names it by its user and host."""

    fates = (*Client.fates, "deleted")

    def __init__(self, ports: Sequence[int], number: int) -> None:
        self.identity = Identity("ioredis", "default", None, "exclusive", False)
        super().__init__(
            ["node", str(ADAPTERS / "ioredis.cjs"), _prefix(f"ioredis{number}")],
            {
                "NODE_PATH": str(fetch(IOREDIS).packages),
                "COMPAT_RUN": json.dumps({"host": "127.0.0.1", "port": ports[0]}),
            },
        )


class Redisson(_Adapter):
    fates = (*Client.fates, "deleted")
    can_renew = False

    def __init__(self, ports: Sequence[int], number: int) -> None:
        self.identity = Identity("Redisson", "default", f"redisson{number}", "hash", False)
        command = java_command(REDISSON.origin, "RedissonHistory")
        super().__init__([*command, f"127.0.0.1:{ports[0]}", self.identity.name], {})


def java_command(origin: Maven, program: str, *shared: str) -> list[str]:
    """Compile a program in `adapters`, with classes of the compatibility suite, and return its command."""
    jars = fetch(origin).packages
    classes = jars.parent / "history-classes"
    path = f"{classes}:{jars}/*"
    sources = [PROGRAMS / "java" / f"{each}.java" for each in ("Locks", "Serving", *shared)]
    build(
        classes / f"{program}.class",
        [*sources, ADAPTERS / f"{program}.java"],
        ["javac", "-proc:none", "-nowarn", "-d", str(classes), "-cp", path],
        jars,
    )
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m"]
    return ["java", *options, "-Dslf4j.internal.verbosity=ERROR", "-cp", path, program]
