"""Compare the replies that clients received with each node's data.

Every write stores a *token*: an element, owner or value that no other command writes. A node's data therefore
shows whether each command was applied once, twice or partially, or was reverted. Commands that cannot carry a
token increment counters instead.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from resplock.server.disk import snapshot_files
from resplock.state.components.records import CollectionRecord, Lock, Mode
from resplock.state.snapshots.chunks import CollectionsChunk, LocksChunk, chunk_decoder
from resplock.types import key_of
from tests.framework.process import ServerProcess

_EXAMPLES_MAX = 5
"""The number of example tokens shown for each anomaly."""


@dataclass
class Observations:
    """The outcomes that one or more clients observed."""

    written: dict[str, int] = field(default_factory=dict)
    """For each written token, the number of places in which it was stored."""
    refused: set[str] = field(default_factory=set)
    """The tokens of rejected commands."""
    unsure: set[str] = field(default_factory=set)
    """The tokens whose write has an unknown outcome."""
    removing: set[str] = field(default_factory=set)
    """The tokens whose removal has an unknown outcome."""
    removed: set[str] = field(default_factory=set)
    """The tokens that were explicitly removed."""
    ending: set[str] = field(default_factory=set)
    """The tokens that expire, or that end with their connection."""
    versions: dict[str, int] = field(default_factory=dict)
    """The fencing token of each hold."""
    taken: Counter[str] = field(default_factory=Counter)
    """The number of times that each token was popped."""
    open_takes: Counter[str] = field(default_factory=Counter)
    """For each key, the number of pops with an unknown outcome."""
    keys: dict[str, str] = field(default_factory=dict)
    """The key of each token that can be popped."""
    raised: Counter[str] = field(default_factory=Counter)
    """The number of acknowledged increments of each counter."""
    perhaps_raised: Counter[str] = field(default_factory=Counter)
    told: list[str] = field(default_factory=list)
    """Descriptions of replies that are wrong in themselves."""

    def add(self, other: Observations) -> None:
        """Merge in another client's observations."""
        for mine, its in zip(vars(self).values(), vars(other).values(), strict=True):
            mine.extend(its) if isinstance(mine, list) else mine.update(its)


@dataclass
class NodeData:
    """The data of one node."""

    tokens: dict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """The keys that contain each token, with one item per occurrence."""
    versions: dict[str, int] = field(default_factory=dict)
    numbers: dict[str, int] = field(default_factory=dict)

    def _add(self, key: str, text: str, number: float = 0) -> None:
        """Record the tokens in `text`, or the value of a counter."""
        if text.isdigit():
            self.numbers[f"{key} {text}"] = round(number)
        else:
            for token in text.split():
                self.tokens[token].append(key)

    def add_lock(self, key: str, lock: Lock) -> None:
        """Add the owners of a lock or a semaphore, or the value of a string."""
        for hold in lock.holds:
            owner = hold.owner.decode()
            self._add(key, owner, hold.terms.reentry_count if hold.terms else 1)
            self.versions[owner] = hold.version
            if owner.isdigit():
                self.numbers[key] = int(owner)

    def add_elements(self, key: str, record: CollectionRecord) -> None:
        """Add the elements of a list, a set, a hash or a sorted set."""
        for item in record.items:
            self._add(key, item.decode())
        for name, element in record.elements:
            self._add(key, name.decode(), float(element.value) if name.isdigit() else 0)


def data_of(node: ServerProcess) -> NodeData:
    """Take a snapshot on a node, and read its data from that snapshot."""
    assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
    directory, found = node.data_dir / "snapshots", NodeData()
    meta = snapshot_files.latest(directory)
    assert meta
    _, *chunks = snapshot_files.read(directory, meta)
    for chunk in map(chunk_decoder.decode, chunks):
        if isinstance(chunk, LocksChunk):
            for name, lock in chunk.items:
                if lock.mode < Mode.HASH:
                    found.add_lock(key_of(name).decode(), lock)
        elif isinstance(chunk, CollectionsChunk):
            for record in chunk.items:
                found.add_elements(key_of(record.name).decode(), record)
    return found


def anomalies(observed: Observations, data: NodeData) -> dict[str, list[str]]:
    """Return the anomalies in a node's data, with a few examples of each."""
    found: dict[str, list[str]] = defaultdict(list)
    for fault, example in (
        *_token_anomalies(observed, data),
        *_counter_anomalies(observed, data.numbers),
    ):
        found[fault].append(example)
    return {
        f"{fault}: {len(examples)}": sorted(examples)[:_EXAMPLES_MAX]
        for fault, examples in found.items()
    }


def _token_anomalies(observed: Observations, data: NodeData) -> Iterator[tuple[str, str]]:
    yield from (("told something wrong", each) for each in observed.told)
    yield from (("handed out twice", token) for token, times in observed.taken.items() if times > 1)
    missing: dict[str, list[str]] = defaultdict(list)
    for token in {*observed.written, *observed.refused, *observed.taken, *data.tokens}:
        places = data.tokens.get(token, [])
        shown, wanted = f"{token} in {', '.join(places)}", observed.written.get(token, 0)
        if not wanted:
            if places or token in observed.taken:
                yield (
                    ("refused, but done" if token in observed.refused else "written by nobody"),
                    shown,
                )
        elif len(places) > wanted:
            yield "there twice", shown
        elif places and (token in observed.removed or token in observed.taken):
            yield "removed, and back again", shown
        elif places and token in observed.ending:
            yield "not ended", shown
        elif 0 < len(places) < wanted:
            yield "done in part", shown
        elif not places and _must_exist(token, observed):
            missing[observed.keys.get(token, "")].append(token)
        elif (
            places
            and token in observed.versions
            and data.versions[token] != observed.versions[token]
        ):
            yield "another version", shown
    for key, tokens in missing.items():
        if len(tokens) > observed.open_takes[key]:
            yield from (("lost", f"{token} of {key}") for token in tokens)


def _must_exist(token: str, observed: Observations) -> bool:
    reasons = (
        observed.unsure,
        observed.removing,
        observed.removed,
        observed.taken,
        observed.ending,
    )
    return not any(token in gone for gone in reasons)


def _counter_anomalies(
    observed: Observations, numbers: Mapping[str, int]
) -> Iterator[tuple[str, str]]:
    for name in {*observed.raised, *observed.perhaps_raised}:
        least, number = observed.raised[name], numbers.get(name, 0)
        shown = f"{name} is {number}, and was raised {least} times"
        if number < least:
            yield "raised too seldom", shown
        elif number > least + observed.perhaps_raised[name]:
            yield "raised too often", shown


def merged(notes: Iterable[Observations]) -> Observations:
    """Merge the observations of all clients."""
    all_of_them = Observations()
    for each in notes:
        all_of_them.add(each)
    return all_of_them
