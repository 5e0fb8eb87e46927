"""The format of lock events for subscribers."""

from typing import get_type_hints
from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock.operations import LockEvent
from resplock.resp.events import EVENT_TYPES, format_event, is_loss, loss_push
from resplock.resp.replies import encode
from resplock.types import lock_name
from tests.unit.resp.real_redis import parsed


def test_event_types_match_lock_event_docstring() -> None:
    assert get_type_hints(LockEvent)["kind"] is str
    assert LockEvent.__doc__ is not None
    for name, kind in EVENT_TYPES.items():
        assert name == kind.name
        assert name in LockEvent.__doc__
    assert len(EVENT_TYPES) == 8


def test_format_event_percent_encodes_fields() -> None:
    event = LockEvent("expired", lock_name(3, b"k"), b"me", 7)
    assert format_event(event) == b"event=expired db=3 owner=me version=7 reason="
    event = LockEvent("broken", lock_name(0, b"k"), b"a b=%\r\n\xff", 7, b"it is late")
    assert format_event(event) == (
        b"event=broken db=0 owner=a%20b=%25%0D%0A%FF version=7 reason=it%20is%20late"
    )


@given(st.sampled_from(sorted(EVENT_TYPES)), st.binary(), st.integers(0, 2**53), st.binary())
def test_formatted_event_round_trips(kind: str, owner: bytes, version: int, reason: bytes) -> None:
    text = format_event(LockEvent(kind, lock_name(15, b"k"), owner, version, reason))
    assert all(0x20 <= byte < 0x7F for byte in text)
    fields = dict(pair.split(b"=", 1) for pair in text.split(b" "))
    assert list(fields) == [b"event", b"db", b"owner", b"version", b"reason"]
    assert fields[b"event"] == kind.encode()
    assert (fields[b"db"], int(fields[b"version"])) == (b"15", version)
    assert unquote_to_bytes(fields[b"owner"]) == owner
    assert unquote_to_bytes(fields[b"reason"]) == reason


def test_loss_push_contains_lock_owner_version_and_reason() -> None:
    push = encode(loss_push(LockEvent("broken", lock_name(2, b"k"), b"me", 7, b"why")), 3)
    assert push.startswith(b">7\r\n")
    assert parsed(b"*" + push[1:]) == [b"lock", b"broken", 2, b"k", b"me", 7, b"why"]


@pytest.mark.parametrize(
    ("kind", "reason", "unasked"),
    [
        ("expired", b"", True),
        ("broken", b"", True),
        ("broken", b"why", True),
        ("deleted", b"", True),
        ("released", b"", False),
        ("released", b"disconnected", True),
        ("released", b"unclaimed", True),
        ("acquired", b"", False),
        ("renewed", b"", False),
        ("queued", b"", False),
        ("cancelled", b"timeout", False),
    ],
)
def test_only_involuntary_end_of_hold_is_a_loss(kind: str, reason: bytes, unasked: bool) -> None:
    assert is_loss(LockEvent(kind, lock_name(0, b"k"), b"me", 7, reason)) == unasked
