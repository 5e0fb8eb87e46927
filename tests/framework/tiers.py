"""A pytest plugin that puts each test in exactly one tier, and selects tiers with `--tier`.

A test's tier is its closest tier marker: on its parameters, function, class or module. Without one, it is
`fast` in tests/unit, and `standard` elsewhere.

Importing every test module takes longer than most tiers should, so a file is collected only if its text or
its directory allows a selected tier. A tier marker must therefore be written in the file that it applies to.

This module also runs without the server's dependencies, for `make python-versions`.
"""

import argparse
import re
from collections.abc import Iterable
from pathlib import Path

import pytest

TIERS = {
    "fast": "under about 0.5 s, without a compiler, root or system packages: `make test`",
    "standard": "up to about 5 s: `make test-all` and CI",
    "slow": "too slow for CI: `make test-slow`",
    "nightly": "very slow, or needs the setup of its suite: the target that is named after its folder",
}
"""Each tier's marker, and what it is for."""
DEFAULT_TIERS = frozenset({"fast", "standard", "slow"})
"""What runs without `--tier`."""

_REDIS_FIXTURES = {"redis", "real_redis", "redis_with_keys", "oracle"}
_MARKER = re.compile(rf"\bmark\.({'|'.join(TIERS)})\b")
_DESELECTED = pytest.StashKey[set]()


def sampled(values: Iterable[object], *, every: int, others: pytest.MarkDecorator) -> list[object]:
    """Return one parameter's cases. One in `every`, from the first, keeps the test's tier."""
    return [
        pytest.param(value, marks=others if index % every else ())
        for index, value in enumerate(values)
    ]


def parse_tiers(text: str) -> frozenset[str]:
    """Parse the value of `--tier`."""
    names = frozenset(TIERS if text == "all" else text.split(","))
    if unknown := sorted(names - set(TIERS)):
        raise argparse.ArgumentTypeError(
            f"unknown tier {unknown[0]!r}; use `all`, or some of {','.join(TIERS)}"
        )
    return names


def default_tier(path: Path, root: Path) -> str:
    """Return the tier of the tests in this file that have no tier marker."""
    return "fast" if path.is_relative_to(root / "tests" / "unit") else "standard"


def possible_tiers(path: Path, root: Path) -> set[str]:
    """Return every tier that a test in this file can have, without importing the file."""
    return {"standard", default_tier(path, root), *_MARKER.findall(path.read_text("utf-8"))}


def tier_of(item: pytest.Item) -> str:
    """Return a test's tier. A test that needs Redis or has to run alone is never `fast`."""
    # From the outside in. A function's own markers precede those of its parameters.
    markers = [marker.name for node in item.listchain() for marker in node.own_markers]
    tiers = [name for name in markers if name in TIERS]
    tier = tiers[-1] if tiers else default_tier(item.path, item.config.rootpath)
    return "standard" if tier == "fast" and {"needs_redis", "timing"} & {*markers} else tier


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        type=lambda text: sorted(parse_tiers(text)),
        default=sorted(DEFAULT_TIERS),
        help=f"the tiers to run: `all`, or some of {', '.join(TIERS)} (default: fast,standard,slow)",
    )


def pytest_configure(config: pytest.Config) -> None:
    for tier, purpose in TIERS.items():
        config.addinivalue_line("markers", f"{tier}: {purpose}")
    config.addinivalue_line("markers", "needs_redis: uses redis-server, so it is never `fast`")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    # A directory is ignored too, since its conftest.py may import what only its own tiers install.
    if collection_path.is_dir():
        files = list(collection_path.rglob("test_*.py"))
    else:
        files = [collection_path] if collection_path.match("test_*.py") else []
    if all(possible_tiers(each, config.rootpath).isdisjoint(config.option.tier) for each in files):
        return True
    return None  # False would override --ignore


@pytest.hookimpl(tryfirst=True)  # before -m reads the markers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    possible = {path: possible_tiers(path, config.rootpath) for path in {i.path for i in items}}
    selected, deselected = [], []
    for item in items:
        if _REDIS_FIXTURES.intersection(getattr(item, "fixturenames", ())):
            item.add_marker(pytest.mark.needs_redis)
        tier = tier_of(item)
        if tier not in possible[item.path]:
            raise pytest.UsageError(
                f"{item.nodeid} gets its tier from another file, so --tier={tier} would miss it; "
                f"write pytest.mark.{tier} in {item.path.name}"
            )
        (selected if tier in config.option.tier else deselected).append(item)
    config.stash[_DESELECTED] = {tier_of(item) for item in deselected}
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


def pytest_report_collectionfinish(config: pytest.Config) -> list[str]:
    tiers = ",".join(sorted(config.stash.get(_DESELECTED, ())))
    return [f"other tests in these files need --tier={tiers}"] if tiers else []
