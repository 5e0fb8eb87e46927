"""Escaping and truncation of client bytes in messages."""

import codecs

import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock.resp.quoting import escape, printable, quote, truncate
from resplock.resp.replies import encode_error_line


@pytest.mark.parametrize(
    ("raw", "shown"),
    [
        ("заказ/注文 🔒".encode(), "заказ/注文 🔒"),
        ("é'\\\n".encode(), r"é\'\\\n"),
        ("é\x1b\x7f\x85".encode(), r"é\x1b\x7f\xc2\x85"),
        ("\u202e\u2066\u200b".encode(), r"\xe2\x80\xae\xe2\x81\xa6\xe2\x80\x8b"),
        (b"\xff\xc3\xa9\xed\xa0\x80\xe6\xb3", r"\xffé\xed\xa0\x80\xe6\xb3"),
    ],
)
def test_printable_escapes_everything_but_printable_utf8(raw: bytes, shown: str) -> None:
    assert printable(raw) == shown


@pytest.mark.standard
@given(st.binary() | st.text().map(str.encode))
def test_printable_is_reversible(raw: bytes) -> None:
    shown = printable(raw, len(raw))
    assert shown.isprintable()
    assert codecs.escape_decode(shown.encode())[0] == raw


@given(st.text(), st.integers(0, 20))
def test_truncate_keeps_all_whole_characters_that_fit(text: str, max_bytes: int) -> None:
    raw = text.encode()
    assert truncate(raw, max_bytes).decode() == raw[:max_bytes].decode(errors="ignore")


def test_long_names_and_errors_end_at_a_character_boundary() -> None:
    assert quote("注".encode() * 50) == f"'{'注' * 42}'..."
    for code in ("E", "ER", "ERR"):
        assert encode_error_line(code, "注" * 1000).decode().endswith("注\r\n")


def test_monitor_escaping_matches_redis() -> None:
    assert escape('é"'.encode()) == r"\xc3\xa9\""
