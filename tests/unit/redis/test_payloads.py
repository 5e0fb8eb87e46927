"""DUMP and RESTORE payloads are compatible with Redis in both directions.

Most come from the installed redis-server, and a few are recorded from other versions.
"""

import random
from collections.abc import Sequence

import pytest

from resplock.errors import CommandError
from resplock.limits import ARGUMENT_BYTES_MAX
from resplock.redis.payloads import FUNCTIONS, STRING, decode_payload, encode_payload
from resplock.redis.rdb_values import RdbValue, decode_value, dump_sorted_set, dump_words
from tests.unit.resp.real_redis import RealRedis

VALUES = [
    *(b"", b"v", b"v" * 63, b"v" * 64, bytes(range(256)) * 70),
    *(b"0", b"-1", b"127", b"-128", b"32767", b"-32768", b"2147483647", b"-2147483648"),
    *(b"9223372036854775807", b"01", b"a" * 20_000, b"abc" * 500 + b"d", b"a token " * 9),
    b"v" * ARGUMENT_BYTES_MAX,
]


@pytest.mark.parametrize("value", VALUES, ids=lambda value: repr(value[:20]))
def test_string_payloads_round_trip_with_real_redis(real_redis: RealRedis, value: bytes) -> None:
    real_redis.ask("SET", "theirs", value)
    assert decode_payload(STRING, real_redis.ask("DUMP", "theirs")) == [value]
    assert (
        real_redis.ask("RESTORE", "ours", "0", encode_payload(STRING, [value]), "REPLACE") == b"OK"
    )
    assert real_redis.ask("GET", "ours") == value


def test_compressed_string_payloads_are_decoded(real_redis: RealRedis) -> None:
    """Redis compresses repetitive values, with both near and far back-references."""
    rng = random.Random(7)
    for _ in range(200):
        words = [rng.randbytes(rng.randint(1, 9)) for _ in range(rng.randint(1, 6))]
        value = b"".join(rng.choices(words, k=rng.randint(5, 900)))
        real_redis.ask("SET", "theirs", value)
        assert decode_payload(STRING, real_redis.ask("DUMP", "theirs")) == [value]


def test_decoding_non_string_payload_as_string_is_rejected(real_redis: RealRedis) -> None:
    real_redis.ask("DEL", "list")
    real_redis.ask("RPUSH", "list", "v")
    assert decode_value(real_redis.ask("DUMP", "list")) == ("list", (b"v",), ())
    for payload in (real_redis.ask("DUMP", "list"), encode_payload(FUNCTIONS, [b"v"])):
        with pytest.raises(CommandError, match="unexpected value type"):
            decode_payload(STRING, payload)


def test_corrupt_or_truncated_payload_is_rejected() -> None:
    payload = encode_payload(STRING, [b"a value"])
    for at in range(len(payload)):
        damaged = payload[:at] + bytes([payload[at] ^ 4]) + payload[at + 1 :]
        with pytest.raises(CommandError, match="version or checksum are wrong"):
            decode_payload(STRING, damaged)
        with pytest.raises(CommandError, match="version or checksum are wrong"):
            decode_payload(STRING, payload[:at])


def test_random_body_with_valid_checksum_is_decoded_or_rejected() -> None:
    rng = random.Random(7)
    for _ in range(5_000):
        body = rng.choice([b"\0", b"\0\xc3", b"\0\xc3\x05\x40\x80"]) + rng.randbytes(
            rng.randint(0, 30)
        )
        try:
            values = decode_payload(STRING, with_checksum(body))
        except CommandError as error:
            assert error.text  # noqa: PT017  # either is right
        else:
            assert sum(map(len, values)) <= ARGUMENT_BYTES_MAX


# --- collections ----------------------------------------------------------------------------------

WORDS = [
    *(b"", b"a", b"12", b"-1", b"127", b"128", b"-4096", b"4095", b"4096", b"32767", b"-32769"),
    *(b"8388607", b"8388608", b"-2147483649", b"2147483647", b"9223372036854775807", b"012"),
    *(b"-9223372036854775808", b"x" * 63, b"x" * 64, b"y" * 127, b"y" * 300, b"zq" * 2048),
    *(b"w" * size for size in (16_376, 16_377, 16_378)),
]


@pytest.mark.parametrize("size", [1, 5, 40, 129, 600, 2000])
def test_collection_payloads_round_trip_with_real_redis(real_redis: RealRedis, size: int) -> None:
    """Redis has separate encodings for small collections, large ones, and sets of integers."""
    rng = random.Random(size)
    few = [rng.choice(WORDS) for _ in range(min(size, 40))]
    numbers = [b"%d" % rng.randint(-(10 ** rng.randint(1, 18)), 10**18) for _ in range(size)]
    for words in (few, numbers, few + numbers):
        names = list(dict.fromkeys(words))
        scores = [rng.choice([1.0, 1.5, -2.0, 1e300, 0.1, float("inf")]) for _ in names]
        pairs = [word for name in names for word in (name, rng.choice(words))]
        scored = [word for pair in zip(map(repr, scores), names, strict=True) for word in pair]
        real_redis.ask("FLUSHALL")
        real_redis.ask("RPUSH", "list", *words)
        real_redis.ask("SADD", "set", *words)
        real_redis.ask("HSET", "hash", *pairs)
        real_redis.ask("ZADD", "zset", *scored)
        values = {key: decode_value(real_redis.ask("DUMP", key)) for key in ("list", "set", "hash")}
        assert values["list"] == ("list", tuple(words), ())
        assert sorted(values["set"].words) == sorted(names)
        assert as_pairs(values["hash"].words) == as_pairs(pairs)
        zset = decode_value(real_redis.ask("DUMP", "zset"))
        ranked = sorted(zip(scores, names, strict=True))
        assert sorted(zip(zset.scores, zset.words, strict=True)) == ranked
        for value in (*values.values(), zset):
            restored = real_redis.ask("RESTORE", "ours", "0", written(value), "REPLACE")
            if (
                real_redis.ask("INFO", "server").find(b"redis_version:6") < 0
            ):  # Redis 6 cannot read this RDB version
                assert restored == b"OK"
                assert as_set(decode_value(real_redis.ask("DUMP", "ours"))) == as_set(value)


def as_pairs(words: Sequence[bytes]) -> dict[bytes, bytes]:
    return dict(zip(words[::2], words[1::2], strict=True))


def as_set(value: RdbValue) -> object:
    """Return a form of the value that ignores element order, unless it is a list."""
    if value.kind == "list":
        return value
    return value.kind, sorted(value.words), sorted(value.scores)


def written(value: RdbValue) -> bytes:
    count = len(value.words)
    if value.kind == "zset":
        return dump_sorted_set(zip(value.words, value.scores, strict=True), count)
    assert value.kind != "string"
    return dump_words(value.kind, value.words, count // 2 if value.kind == "hash" else count)


OTHER_VERSIONS: dict[str, RdbValue] = {
    (
        "0dc326404704470000001c200316060000016603017603016e03fefb03046c6f6e67062878e01d000178ff09"
        "005fd82f5fb6bc9bc5"
    ): RdbValue("hash", (b"f", b"v", b"n", b"-5", b"long", b"x" * 40), ()),
    "0c1f1f0000001c000000060000016e03fefe03016d0303312e3505c02c0104f4ff09008ecbb1190a7a47dc": RdbValue(
        "zset", (b"n", b"m", b"300"), (-2.0, 1.5, 3.0)
    ),
    (
        "0e01c31e405d045d0000001320030e040000016103f802c0d4fe04404662e03b000162ff09002f5d09ca4d96"
        "5d4a"
    ): RdbValue("list", (b"a", b"7", b"-300", b"b" * 70), ()),
    "0b10040000000200000090eefeff010000000900445354250d698fb4": RdbValue(
        "set", (b"-70000", b"1"), ()
    ),
    (
        "10c321404319430000000600816602817602816e02dffb02846c6f6e6705a878e01e000129ff0a00d8ede2d0"
        "b5275249"
    ): RdbValue("hash", (b"f", b"v", b"n", b"-5", b"long", b"x" * 40), ()),
    "111a1a0000000600816e02dffe02816d0283312e3504c12c020301ff0a009329aa55ece488c1": RdbValue(
        "zset", (b"n", b"m", b"300"), (-2.0, 1.5, 3.0)
    ),
    "120102c3184058105800000004008161020701ded402e04662e03c000148ff0a0039b5b44c4dedc0db": RdbValue(
        "list", (b"a", b"7", b"-300", b"b" * 70), ()
    ),
    "140c0c0000000200816d020501ff0b0016d248787359f655": RdbValue("set", (b"m", b"5"), ()),
}
"""Hex payloads from Redis 6.2 to 7.2, one for each packed encoding."""


@pytest.mark.parametrize("payload", OTHER_VERSIONS, ids=lambda payload: payload[:2])
def test_payloads_of_other_redis_versions_are_decoded(payload: str) -> None:
    assert decode_value(bytes.fromhex(payload)) == OTHER_VERSIONS[payload]


def test_mutated_collection_payloads_are_decoded_or_rejected() -> None:
    """The inputs are random bytes after each type byte, and Redis payloads with one byte changed."""
    rng = random.Random(7)
    bodies = [bytes([form]) for form in range(22)]
    bodies += [bytes.fromhex(payload)[:-10] for payload in OTHER_VERSIONS] * 3
    refused = 0
    for _ in range(20_000):
        body = bytearray(rng.choice(bodies))
        if len(body) > 1:
            body[rng.randrange(1, len(body))] = rng.randrange(256)
        else:
            body += rng.randbytes(rng.randint(0, 30))
        try:
            value = decode_value(with_checksum(bytes(body)))
        except CommandError as error:
            refused += 1
            assert error.text.startswith(("Bad data format", "string exceeds", "a key has at most"))  # noqa: PT017
        else:
            assert value.words
    assert refused > 10_000


@pytest.mark.parametrize(
    "payload",
    [
        dump_words("set", [], 0),
        dump_words("set", [b"m", b"m"], 2),
        dump_words("hash", [b"f", b"v", b"f", b"w"], 2),
        dump_sorted_set([(b"m", float("nan"))], 1),
        dump_words("list", [b"i"], 2),
    ],
)
def test_empty_duplicate_nan_or_missing_elements_are_rejected(payload: bytes) -> None:
    with pytest.raises(CommandError, match="Bad data format"):
        decode_value(payload)


def with_checksum(body: bytes) -> bytes:
    """Append a version and a valid checksum to any body."""
    from resplock.redis import payloads

    whole = body + b"\x0a\0"
    return whole + payloads.crc64(whole).to_bytes(8, "little")
