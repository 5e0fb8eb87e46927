"""Every addition to the log format declares a feature level, and nothing that was released changes."""

from typing import Annotated, Any

import msgspec
import pytest

from resplock import levels
from resplock import operations as ops
from resplock.operations import Since, field_level, required_level, type_level
from resplock.types import lock_name
from tests.framework.releases import LEVELS
from tests.release.formats import log_format
from tests.release.formats.log_format import Item

pytestmark = pytest.mark.fast

RELEASED = log_format.load()
LATEST_LEVEL = max(LEVELS.values())
NEXT_LEVEL = LATEST_LEVEL + 1
"""The level of a new field. It exists only once a change needs it."""
KEY = lock_name(0, b"k")


def declared_levels(items: list[Item]) -> dict[str, int]:
    """Return the level of each item by path: the highest that it or an enclosing item declares."""
    found = {"": levels.FIRST}
    for item in items:
        own = type_level(item.kind).level
        if item.shape != "struct":
            position = int(item.path.rpartition(".")[2])
            own = max(own, field_level(msgspec.structs.fields(item.kind)[position]).level)
        found[item.path] = max(own, found[item.path.rpartition(".")[0]])
    return found


def problems(items: list[Item]) -> list[str]:
    """Return the ways in which a log format is incompatible with the releases."""
    declared = declared_levels(items)
    found = [
        f"{item.name} was removed from the log format"
        for path, (_, item) in RELEASED.items()
        if path not in declared
    ]
    for item in items:
        level = declared[item.path]
        if item.path in RELEASED:
            found += problems_of_released(item, level)
        elif level <= LATEST_LEVEL or level not in levels.KNOWN:
            found.append(
                f"{item.name} is new and needs a feature level, or nodes of the last release would crash "
                "or diverge: declare it with Since; see resplock/operations/feature_levels.py"
            )
        elif " = " not in item.shape and item.shape != "struct":
            if item.path.rpartition(".")[0] in RELEASED:
                found.append(f"{item.name} needs a default, because older log entries lack it")
    return found


def problems_of_released(item: Item, level: int) -> list[str]:
    version, released = RELEASED[item.path]
    if (item.name, item.shape) != (released.name, released.shape):
        problem = (
            f"{released.name}: {released.shape} has become {item.name}: {item.shape}. A released field keeps "
            "its position, type and default, also in subclasses: append a new field instead. If you only "
            f"renamed it, edit {log_format.KEPT.name}"
        )
        return [problem]
    needs_no_level = LEVELS[version] <= levels.FLOOR and level == levels.FIRST
    if level != LEVELS[version] and not needs_no_level:
        return [f"{item.name} has level {level}, but {version} introduced it at {LEVELS[version]}"]
    return []


def test_log_format_is_compatible_with_all_releases() -> None:
    assert not problems(log_format.current_items())


def with_field(base: Any, *field: Any) -> Any:
    """Return a copy of a struct type with one more field."""
    tag = base.__struct_config__.tag
    return msgspec.defstruct(base.__name__, [field], bases=(base,), tag=tag)


def problems_with(monkeypatch: pytest.MonkeyPatch, changed: Any) -> str:
    """Return the problems of the log format in which `changed` replaces or joins the operations."""
    union = changed
    for kind in ops.Operation.__args__:
        if kind.__name__ != changed.__name__:
            union |= kind
    monkeypatch.setattr(ops, "Operation", union)
    monkeypatch.setattr(levels, "KNOWN", (*levels.KNOWN, NEXT_LEVEL))
    return "\n".join(problems(log_format.current_items()))


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        (
            with_field(ops.Acquire, "fair", bool, False),
            "Acquire.fair is new and needs a feature level",
        ),
        (
            with_field(ops.Acquire, "fair", Annotated[bool, Since(LATEST_LEVEL)], False),
            "Acquire.fair is new and needs a feature level",
        ),
        (
            with_field(
                ops.Acquire,
                "options",
                with_field(ops.AcquireOptions, "fair", bool, False) | None,
                None,
            ),
            "AcquireOptions.fair is new and needs a feature level",
        ),
        (
            with_field(ops.Del, "fair", Annotated[bool, Since(NEXT_LEVEL)]),
            "Del.fair needs a default",
        ),
        (with_field(ops.Cancel, "owner", bytes | None), "Cancel.owner: bytes has become"),
        (with_field(ops.Unblock, "error", bool, True), "bool = False has become"),
        (
            msgspec.defstruct("Steal", [], array_like=True, tag=999),
            "Steal is new and needs a feature level",
        ),
    ],
    ids=["no level", "old level", "nested", "no default", "new type", "new default", "operation"],
)
def test_incompatible_change_is_reported(
    monkeypatch: pytest.MonkeyPatch, changed: Any, expected: str
) -> None:
    assert expected in problems_with(monkeypatch, changed)


def test_field_with_next_level_is_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    changed = with_field(ops.Acquire, "fair", Annotated[bool, Since(NEXT_LEVEL)], False)
    assert not problems_with(monkeypatch, changed)


FairDel = with_field(ops.Del, "fair", Annotated[bool, Since(NEXT_LEVEL)], False)


@pytest.mark.parametrize(
    ("request_", "level"),
    [
        (FairDel(KEY), levels.FIRST),
        (FairDel(KEY, fair=True), NEXT_LEVEL),
        (ops.Exec((ops.Del(KEY), FairDel(KEY, fair=True))), NEXT_LEVEL),
        (ops.Acquire(KEY, b"me", options=ops.AcquireOptions(wait_ms=5)), levels.FIRST),
        # A script that was logged at the first level must still fail on these two.
        (ops.SetIf(KEY, b"me", b"you"), levels.RELEASE_0_3),
        (ops.RestoreCollection(KEY, "set", (b"m",)), levels.RELEASE_0_3),
    ],
)
def test_required_level_is_highest_of_type_fields_and_nested_structs(
    request_: Any, level: int
) -> None:
    assert required_level(request_).level == level
