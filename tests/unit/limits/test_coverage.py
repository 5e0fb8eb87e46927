"""Some test reaches each size and count in `resplock.limits`, and the relations between them hold."""

import ast
import re
import tomllib
from pathlib import Path

from resplock import limits
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.small_limits import PIPELINE_DEPTH, REACHED, SMALLEST, locate
from tests.unit.limits.probes import PROBES
from tests.unit.limits.relations import violated_relations
from tests.unit.limits.sources import KINDS, PACKAGE, defined_in, modules_in, nodes_of

ACCOUNTS = tomllib.loads(Path(__file__).with_name("accounts.toml").read_text())
EXEMPT = {name for names in ACCOUNTS["exempt"].values() for name in names}
NOT_A_SIZE = re.compile(r"_(S|MS|US|NS)(_|$)|_(DEFAULT|STEPS?|COST|OVERHEAD)$")
"""Matches the names of durations, defaults and costs."""


def test_no_limit_is_unaccounted_for() -> None:
    defined = {*defined_in(*KINDS)}
    tested = {*PROBES, *REACHED, *ACCOUNTS["knobs"]}
    assert {*ACCOUNTS["knobs"], *EXEMPT} <= defined
    assert not tested & EXEMPT
    missing = {name for name in defined - tested - EXEMPT if not NOT_A_SIZE.search(name)}
    assert not missing, "add each to tests/unit/limits/probes or tests/unit/limits/accounts.toml"


def test_each_lowered_limit_is_reached_or_has_probe() -> None:
    assert {*SMALLEST} <= {*REACHED, *PROBES}


def test_accounts_refer_to_existing_knobs() -> None:
    assert {*ACCOUNTS["knobs"].values()} <= {*vars(Knobs())}


def test_real_and_smallest_limits_satisfy_relations() -> None:
    assert violated_relations({}) == []
    assert violated_relations({"PIPELINE_DEPTH_MAX": PIPELINE_DEPTH} | SMALLEST) == []


def test_relations_reject_entry_without_room_for_origins() -> None:
    assert violated_relations({"FORWARDED_COMMANDS_MAX": limits.BATCH_COMMANDS_MAX})


def test_compiled_build_inlines_no_simulated_limit() -> None:
    for name in SMALLEST:
        module, constant = locate(name)
        assert SMALLEST[name] < getattr(module, constant)
        for each in [getattr(limits, kind) for kind in KINDS] if module is limits else [module]:
            assert constant not in each.__annotations__, f"{name} must not be Final"


def test_no_module_copies_simulated_limit() -> None:
    importers = {
        path.relative_to(PACKAGE).as_posix()
        for path in modules_in("node", "raft", "state")
        for node in nodes_of(path)
        if isinstance(node, ast.alias) and node.name in SMALLEST
    }
    # `checkers.sizes` replaces these schemas, and the simulator overrides these defaults.
    assert importers == {"node/messages.py", "raft/config.py"}
