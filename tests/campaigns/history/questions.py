"""Choose random LOCK.HISTORY and LOCK.WAITS queries, and ask them."""

import math
import random
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from tests.campaigns.history.journal import Attempt, Span
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply, Wire, by_field

RESTRICTED_USER = "auditor"
RESTRICTED_KEYS = "app/*"

_GLOBS = ("*", "app/*", "pay/*", "*/busy-*", "*-1", "*/job-*", "[ap]??/*-?", "*7?", "none/*")

Record = dict[str, Any]


@dataclass(frozen=True)
class Question:
    """A query. `subject` is the reply field with its records: `holds`, `locks` or `waits`."""

    subject: str
    is_restricted: bool = False
    key: str | None = None
    match: str | None = None
    owner: str | None = None
    from_ms: int | None = None
    to_ms: int | None = None
    lost: bool = False
    count: int = 1000
    pages_max: float = math.inf

    @property
    def period(self) -> Span:
        return Span(self.from_ms or 0, self.to_ms or math.inf)

    def words(self, cursor: int) -> list[object]:
        words: list[object] = ["LOCK.HISTORY" if self.subject == "holds" else "LOCK.WAITS"]
        options = {"KEY": self.key, "MATCH": self.match, "FROM": self.from_ms, "TO": self.to_ms}
        words += [word for pair in options.items() if pair[1] for word in pair]
        words += ["LOST"] * self.lost + ["LIST"] * (self.subject == "waits")
        options = {"OWNER": self.owner, "CURSOR": cursor, "COUNT": self.count}
        return words + [word for pair in options.items() if pair[1] for word in pair]

    def may_read(self, key: str) -> bool:
        return not self.is_restricted or fnmatchcase(key, RESTRICTED_KEYS)

    def selects(self, attempt: Attempt) -> bool:
        """Return whether the caller may read the attempt's key, and asked for its key and owner."""
        return (
            self.key in (None, attempt.key)
            and (self.match is None or fnmatchcase(attempt.key, self.match))
            and (self.owner is None or self._selects_owner(attempt.owner))
            and self.may_read(attempt.key)
        )

    def _selects_owner(self, owner: str) -> bool:
        return owner.startswith(self.owner[:-1]) if self.owner[-1] == "*" else owner == self.owner


class Answer(NamedTuple):
    """The pages of a reply, combined."""

    records: list[Record]
    gaps: list[Record]
    silent_nodes: set[str]
    """The nodes whose status was not `ok`."""
    is_unanswered: bool
    """Whether no node at all answered for some page, as can happen on a busy machine."""
    is_complete: bool
    is_cut_short: bool
    """Whether there were more pages than the question asked for."""


def random_question(rng: random.Random, attempts: list[Attempt]) -> Question:
    """Return a question about one of the attempts, its surroundings, or nothing that exists."""
    subject = rng.choice(("holds", "holds", "holds", "locks", "waits"))
    about = rng.choice(attempts)
    if subject != "holds":
        about = rng.choice([each for each in attempts if each.waited] or attempts)
    at = int(about.acquire.sent) + rng.randrange(-50, 150)
    length = rng.choice((0, 100, 3000))
    from_ms, to_ms = rng.choice(
        [(None, None)] * 3 + [(at, at + length)] * 2 + [(at, None), (None, at)]
    )
    key, match = rng.choice([(None, None), (about.key, None), (None, rng.choice(_GLOBS))])
    owner = rng.choice((None, None, None, about.owner, f"{about.owner[:4]}*"))
    return Question(
        subject,
        is_restricted=rng.random() < 0.35,
        key=key,
        match=match,
        owner=None if subject == "locks" else owner,
        from_ms=from_ms,
        to_ms=to_ms,
        lost=subject == "holds" and rng.random() < 0.25,
        count=rng.choice((1, 2, 5, 20, 100)),
        pages_max=rng.choice((1, 2, 4)),
    )


def ask(wire: Wire, question: Question) -> Answer:
    """Send the question, and follow the cursor."""
    pages = [_page(wire, question.words(0))]
    while pages[-1]["cursor"] and len(pages) < question.pages_max:
        pages.append(_page(wire, question.words(pages[-1]["cursor"])))
    return Answer(
        [record for page in pages for record in page[question.subject]],
        [gap for page in pages for gap in page["gaps"]],
        {node["id"] for page in pages for node in page["nodes"] if node["status"] != "ok"},
        any(all(node["status"] != "ok" for node in page["nodes"]) for page in pages),
        all(page["complete"] for page in pages),
        bool(pages[-1]["cursor"]),
    )


def _page(wire: Wire, words: list[object]) -> Record:
    def reply_unless_busy() -> Any:
        reply = wire.call(*words)
        return None if isinstance(reply, ErrorReply) and reply.code == "BUSY" else reply

    return _decode(eventually(reply_unless_busy))


def _decode(reply: Any) -> Record:
    """Convert a RESP2 or RESP3 map, and the maps in it."""
    fields = by_field(reply)
    for name, value in fields.items():
        if isinstance(value, list):
            fields[name] = [_decode(each) for each in value]
        elif isinstance(value, bytes):
            fields[name] = value.decode()
    return fields
