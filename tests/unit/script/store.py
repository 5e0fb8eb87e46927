"""A dict-backed target for `redis.call`, with the few commands that lock scripts use."""

from typing import override

from resplock.script import ErrorReply, Host, Program, Reply, StatusReply


class Store(Host):
    """Strings with TTLs in milliseconds, which never count down. `calls` records every command."""

    def __init__(self, **values: bytes) -> None:
        self.values = {key.encode(): value for key, value in values.items()}
        self.ttls_ms: dict[bytes, int] = {}
        self.calls: list[list[bytes]] = []

    def run(self, source: str, *keys: str, argv: tuple[str, ...] = ()) -> Reply:
        """Run a script, and return its reply."""
        words = [each.encode() for each in argv]
        return Program(source.encode()).run([key.encode() for key in keys], words, self)[0]

    @override
    def call(self, argv: list[bytes]) -> Reply:
        """Execute one command."""
        self.calls.append(argv)
        name, arguments = argv[0].lower().decode(), argv[1:]
        if name == "mget":
            return [self.values.get(key) for key in arguments]
        handler = getattr(self, f"_{name}", None)
        if handler is None:
            return ErrorReply(b"ERR Unknown Redis command called from script")
        reply: Reply = handler(*arguments)
        return reply

    def _get(self, key: bytes) -> Reply:
        if key == b"list":
            return ErrorReply(b"WRONGTYPE Operation against a key holding the wrong kind of value")
        return self.values.get(key)

    def _set(self, key: bytes, value: bytes, *options: bytes) -> Reply:
        words = [option.upper() for option in options]
        if b"NX" in words and key in self.values:
            return None
        self.values[key] = value
        self.ttls_ms.pop(key, None)
        if b"PX" in words:
            self.ttls_ms[key] = int(options[words.index(b"PX") + 1])
        return StatusReply(b"OK")

    def _setnx(self, key: bytes, value: bytes) -> Reply:
        return 0 if self._set(key, value, b"NX") is None else 1

    def _exists(self, key: bytes) -> Reply:
        return int(key in self.values)

    def _del(self, key: bytes) -> Reply:
        self.ttls_ms.pop(key, None)
        return 0 if self.values.pop(key, None) is None else 1

    def _pexpire(self, key: bytes, ttl_ms: bytes) -> Reply:
        if not ttl_ms.isdigit():
            return ErrorReply(b"ERR value is not an integer or out of range")
        if key not in self.values:
            return 0
        self.ttls_ms[key] = int(ttl_ms)
        return 1

    def _expire(self, key: bytes, ttl_s: bytes) -> Reply:
        return self._pexpire(key, ttl_s + b"000")

    def _pttl(self, key: bytes) -> Reply:
        return self.ttls_ms.get(key, -1) if key in self.values else -2
