"""Two checkers of histories, ours and porcupine, come to the same judgement: on what clients saw of a
cluster, and on histories that were made up or forged.

`make test-all` runs only our checker, and `make checkers` both. With RESPLOCK_PORCUPINE=1, both check
every test with faults; see `cluster_load`.
"""

import random
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from tests.framework.cluster import Cluster
from tests.framework.fetching import CannotFetch
from tests.framework.histories import porcupine
from tests.framework.histories.cluster_load import Trial
from tests.framework.histories.history import History, Violation, by_key, check, is_linearizable
from tests.framework.histories.stories import (
    OTHERS,
    UNKNOWN,
    Story,
    held,
    simulated,
)

pytestmark = pytest.mark.timeout(400)  # Go may have to fetch and compile porcupine first

Judge = Callable[[History], None]


@pytest.fixture(scope="module")
def outsider() -> Judge:
    """Porcupine, where it can be had."""
    try:
        porcupine.program()
    except CannotFetch as error:
        pytest.skip(f"porcupine is not asked: {error}")
    return porcupine.check


@pytest.fixture(params=["ours", pytest.param("porcupine", marks=pytest.mark.nightly)])
def judge(request: pytest.FixtureRequest) -> Judge:
    return check if request.param == "ours" else request.getfixturevalue("outsider")


@pytest.fixture(scope="module")
def seen(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[History]]:
    """What clients saw when the leader was killed, and then when the nodes lost what they had been
    told: their directories were put back to before."""
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    histories: list[History] = []
    try:
        trial = Trial(cluster.start(), random.Random(1), checkers=[histories.append])
        with trial.load() as load:
            load.run_until_replies(100)
            cluster.leader().kill9()
            load.wait_for_grant()
            load.run_until_replies(200)
        for node in cluster:
            node.kill9()
            shutil.copytree(node.data_dir, node.directory / "older")
        cluster.start()
        with trial.load() as load:
            load.run_until_replies(600)
            for node in cluster:
                node.kill9()
                node.wipe()
                shutil.copytree(node.directory / "older", node.data_dir)
        yield histories
    finally:
        cluster.discard()


def test_history_with_killed_leader_is_accepted(judge: Judge, seen: list[History]) -> None:
    judge(seen[0])


def test_history_with_rolled_back_disks_is_rejected(judge: Judge, seen: list[History]) -> None:
    with pytest.raises(Violation):
        judge(seen[1])


PLANTED = {
    "a grant to two owners": Story()
    .at(1, 1, "ACQUIRE", "granted", 4)
    .at(2, 2, "ACQUIRE", "granted", 5)
    .ends(held(2, 5)),
    "a lost release": Story()
    .at(1, 1, "ACQUIRE", "granted", 4)
    .at(2, 1, "RELEASE", "released")
    .at(3, 2, "ACQUIRE", "held", "owner1", 4)
    .ends(held(1, 4)),
    "a stale read": Story()
    .at(1, 1, "ACQUIRE", "granted", 4)
    .at(2, 2, "GET", "nil")
    .ends(held(1, 4)),
    "a command that took effect twice": Story()
    .at(1, 1, "ACQUIRE", *UNKNOWN)
    .at(2, 2, "GET", "info", "owner1", 4)
    .at(3, 2, "BREAK", "broken")
    .ends(held(1, 5)),
    "an end that came too soon": Story(ttl=10)
    .at(1, 1, "ACQUIRE", "granted", 4)
    .at(9, 2, "ACQUIRE", "granted", 5)
    .ends(held(2, 5)),
}


@pytest.mark.parametrize("fault", PLANTED)
def test_history_with_injected_violation_is_rejected(judge: Judge, fault: str) -> None:
    with pytest.raises(Violation):
        judge(PLANTED[fault])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_checkers_agree_on_forged_replies(outsider: Judge, seed: int) -> None:
    found = simulated(seed)
    outsider(found)
    noticed = 0
    for place in range(0, len(found.commands), 12):
        each = found.commands[place]
        if each.reply is None or each.reply[0] not in OTHERS:
            continue
        commands = list(found.commands)
        commands[place] = replace(each, reply=OTHERS[each.reply[0]])
        forgery = replace(found, commands=commands)
        explained = _is_explained(forgery)
        assert _is_accepted(outsider, forgery) == explained, f"command {place}"
        noticed += not explained
    assert noticed > 10


def _is_explained(found: History) -> bool:
    """Whether our search finds an order for each key, which is what porcupine judges."""
    return all(is_linearizable(each, found.looked) for each in by_key(found))


def _is_accepted(judge: Judge, found: History) -> bool:
    try:
        judge(found)
    except Violation:
        return False
    return True
