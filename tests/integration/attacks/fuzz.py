"""Send mutated requests to a real server, and check that it stays healthy.

    python -m tests.integration.attacks.fuzz --inputs 100000 --seed 7

The seed and the input's number determine its bytes and how they are split; `--only n` replays one input. Each
input uses a new connection. The checks are:

- The server closes the connection after it has replied and the client has half-closed (no hang).
- The server sends only complete replies, and each error is a single line.
- The same bytes get the same number of replies when they are split differently.
- Another client is served throughout, and memory and log output stay bounded (`Server.watched`).
"""

import argparse
import random
import re
import select
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import hiredis

from resplock.resp.commands import COMMANDS
from tests.framework.replies import parse_replies
from tests.framework.waiting import DEADLINE_S
from tests.integration.attacks.server import Server, array

EXCLUDED_WORDS = {b"SHUTDOWN", b"KILL", b"PAUSE", b"FLUSHALL", b"FLUSHDB"}
"""Commands that would stop the server, close the monitoring connections, block other clients or delete their
locks.
"""

WORDS = [
    *(b"TTL", b"WAIT", b"META", b"REQUEST", b"VERSION", b"VERSIONS", b"MATCH", b"CURSOR", b"COUNT"),
    *(b"OWNER", b"HELD", b"EXPIRES", b"BEFORE", b"AFTER", b"ON", b"OFF", b"SKIP", b"AUTH", b"ID"),
    *(b"a", b"b", b"me", b"{t}a", b"", b"*", b"?", b"[", b"\\", b"[^", b"0", b"1", b"-1", b"00"),
    *(b"3", b"2", b"16", b"500", b"86400001", b"9223372036854775807", b"9223372036854775808"),
    *(b"1e3", b"+1", b" 1", b"1.5", b"\0", b"\r\n", b"\xff\xfe", b"x" * 200, b"y" * 1_100),
]
PIECES = [
    *(b"*%d\r\n" % count for count in (-2, -1, 0, 1, 3, 10, 1_024, 1_025, 2**20 + 1, 2**63 - 1)),
    *(b"$%d\r\n" % size for size in (-2, -1, 0, 1, 4, 1_024, 65_536, 65_537, 2**31, 2**63 - 1)),
    *(
        b"\r",
        b"\n",
        b"\r\n",
        b"\0",
        b" ",
        b"*",
        b"$",
        b"'",
        b'"',
        b"*01\r\n",
        b"$+4\r\n",
        b"* 1\r\n",
    ),
    b"*1025\r\n" + b"$0\r\n\r\n" * 1_025,
    *(b"+OK\r\n", b"-ERR x\r\n", b":1\r\n", b"_\r\n", b"#t\r\n", b",1\r\n", b"(1\r\n", b">2\r\n"),
    *(b"%1\r\n", b"~1\r\n", b"|1\r\n", b"=4\r\ntxt:\r\n", b"!1\r\nx\r\n", b"GET / HTTP/1.1\r\n"),
    *(b"\x16\x03\x01", b"PING\r\n", b"ECHO 'a", b'"\\x41"', b"*1\r\n$4\r\nPING\r\n", b"x" * 3_000),
]


def calls() -> list[list[bytes]]:
    """Return the name of every allowed command, as a list of words."""
    names = [
        [word.encode() for word in each.words]
        for command in COMMANDS.values()
        for each in command.walk()
    ]
    return [words for words in names if not EXCLUDED_WORDS & set(words)]


CALLS = calls()


def command(rng: random.Random) -> bytes:
    """Return a random command with random arguments, usually well formed."""
    words = list(rng.choice(CALLS))
    if rng.random() < 0.3:
        words = [word.lower() for word in words]
    words += rng.choices(WORDS, k=rng.randrange(6))
    if rng.random() < 0.1:
        return b" ".join(words) + b"\r\n"
    return array(*words)


def mutate(rng: random.Random, data: bytes) -> bytes:
    """Apply one small random mutation."""
    at = rng.randrange(len(data) + 1)
    to = min(len(data), at + rng.randrange(1, 20))
    match rng.randrange(7):
        case 0:
            return data[:at] + rng.randbytes(rng.randrange(1, 5)) + data[at:]
        case 1:
            return data[:at] + data[to:]
        case 2:
            return data[:at] + data[at:to] * rng.randrange(2, 50) + data[to:]
        case 3:
            return data[:at] + rng.choice(PIECES) + data[at:]
        case 4:
            return data[:at] + rng.choice(PIECES) + data[to:]
        case 5:
            return data[:at]
        case _:
            flipped = bytearray(data)
            for place in range(at, min(to, len(data)), 5):
                flipped[place] ^= 1 << rng.randrange(8)
            return bytes(flipped)


def make(rng: random.Random) -> bytes:
    """Generate one input: commands and noise, mutated a few times."""
    if rng.random() < 0.05:
        return rng.randbytes(rng.randrange(1, 3_000))
    parts = []
    for _ in range(rng.randrange(1, 8)):
        usual = rng.random() < 0.85
        parts.append(command(rng) if usual else rng.choice(PIECES) * rng.choice([1, 1, 1, 9, 300]))
    data = b"".join(parts)
    for _ in range(rng.choice([0, 1, 1, 2, 5])):
        data = mutate(rng, data)
    upper = data.upper()
    for word in EXCLUDED_WORDS:
        if word in upper:
            return array(b"PING")
    return data


def cut(rng: random.Random, data: bytes) -> list[bytes]:
    """Split `data` at random positions."""
    places = sorted(rng.randrange(len(data) + 1) for _ in range(rng.choice([0, 1, 2, 5])))
    pieces = [
        data[begin:end] for begin, end in zip([0, *places], [*places, len(data)], strict=True)
    ]
    return [piece for piece in pieces if piece]


class Finding(Exception):
    """The server misbehaved."""


def exchange(server: Server, pieces: list[bytes]) -> tuple[list[object], bool]:
    """Send the pieces. Return all replies, and whether a connection reset may have discarded some."""
    with server.connect() as link:
        link.socket.setsockopt(6, 1, 1)  # TCP_NODELAY: send each piece separately
        was_reset = False
        received = b""
        for piece in pieces:
            link.push(piece)
        link.shut()
        deadline = time.monotonic() + DEADLINE_S
        while True:
            readable, _, _ = select.select([link.socket], [], [], deadline - time.monotonic())
            if not readable:
                raise Finding("the server neither replies nor closes the connection")
            try:
                data = link.socket.recv(1 << 20)
            except ConnectionResetError:
                was_reset = True
                break
            if not data:
                break
            received += data
    return replies_in(received, whole=not was_reset), was_reset


def replies_in(received: bytes, *, whole: bool) -> list[object]:
    """Parse and validate all replies. If `whole` is set, a truncated last reply is also a finding."""
    try:
        replies, is_whole = parse_replies(received)
    except hiredis.ProtocolError as error:
        raise Finding(f"the replies are not valid RESP: {error}: {received[-200:]!r}") from error
    if whole and not is_whole:
        raise Finding(f"truncated reply: {received[-200:]!r}")
    for reply in replies:
        if isinstance(reply, hiredis.ReplyError) and set("\r\n\0") & set(str(reply)):
            raise Finding(f"multi-line error: {reply!s}")
    return replies


def count_replies(replies: list[object]) -> int:
    """Count the replies to commands. Messages to subscribers are excluded, because they depend on timing."""
    told = (b"message", b"pmessage", b"smessage")
    return sum(
        not (isinstance(reply, list) and reply[:1] and reply[0] in told) for reply in replies
    )


_MAY_WAIT = re.compile(rb"\b(?:B[LR]POP|BLM|BZM|BZP|WAIT)", re.IGNORECASE)
"""Matches blocking commands. A client that half-closes while blocked gets no further replies."""


def attack(server: Server, seed: int, number: int) -> None:
    """Send one input twice. Raises Finding."""
    rng = random.Random(f"{seed}/{number}")
    data = make(rng)
    pieces, others = cut(rng, data), cut(rng, data)
    try:
        replies, was_reset = exchange(server, pieces)
        if number % 4 == 0 and not _MAY_WAIT.search(data):
            again, was_reset_again = exchange(server, others)
            counts = count_replies(replies), count_replies(again)
            if not (was_reset or was_reset_again) and counts[0] != counts[1]:
                raise Finding(f"{counts[0]} replies, but split differently {counts[1]}")
    except (Finding, OSError) as error:
        raise Finding(f"seed {seed}, input {number}, {pieces!r}: {error}") from error


def campaign(server: Server, seed: int, numbers: range, *, grows_mb_max: float = 64) -> None:
    """Send many inputs. Raises Finding or AssertionError at the first failure."""
    for begin in range(numbers.start, numbers.stop, 1_000):
        with server.watched(grows_mb_max=grows_mb_max, lines_max=4):
            for number in range(begin, min(begin + 1_000, numbers.stop)):
                attack(server, seed, number)


def progress(numbers: range) -> Iterator[range]:
    """Yield the input numbers in chunks, printing a progress line for each."""
    begun = time.monotonic()
    for begin in range(numbers.start, numbers.stop, 10_000):
        part = range(begin, min(begin + 10_000, numbers.stop))
        yield part
        sys.stdout.write(f"{part.stop} inputs, {time.monotonic() - begun:.0f} s\n")
        sys.stdout.flush()


def main() -> None:
    parser = argparse.ArgumentParser(description="Fuzz a server of its own.")
    parser.add_argument("--inputs", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--only", type=int, help="send only this input")
    options = parser.parse_args()
    numbers = range(options.inputs)
    if options.only is not None:
        numbers = range(options.only, options.only + 1)
    with (
        tempfile.TemporaryDirectory(prefix="resplock-fuzz-") as directory,
        Server(Path(directory)) as server,
    ):
        try:
            for part in progress(numbers):
                campaign(server, options.seed, part)
        except (Finding, AssertionError) as found:
            sys.exit(f"found: {found}\n{server.log()[-2_000:]}")


if __name__ == "__main__":
    main()
