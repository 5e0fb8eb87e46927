"""The outcomes that a long campaign of each simulator must reach, like FoundationDB's code probes.

Each is a key of a report's `coverage`. List only what about one seed in twenty reaches, or more, so that
200 seeds almost never miss it by chance. If an outcome that matters is rarer, make the knobs provoke it.
"""

MAIN = frozenset({"repeated releases"})

JOINING = frozenset({
    # the operator
    "reinstall", "restore", "remove", "revive", "stray", "old copy", "early add",
    "old pod restored", "old pod survives", "old pod wiped",
    # faults
    "kill", "outage", "partition", "pause", "wipe", "volume", "volume during replacement", "majority lost",
    # the nodes
    "discard", "earlier volume waits",
})  # fmt: skip

PIPELINES = CLIENT = frozenset()
