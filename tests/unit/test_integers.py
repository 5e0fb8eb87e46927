"""The integer helpers agree with `int`."""

import re
from itertools import product

import pytest

from resplock.integers import fits_int64, parse_small_integer


def test_small_integers_are_parsed_only_in_canonical_form() -> None:
    words = [bytes(each) for size in range(5) for each in product(b"-+/019: ", repeat=size)]
    for raw in (*words, b"999999999", b"-99999999"):
        is_canonical = re.fullmatch(rb"0|-?[1-9][0-9]*", raw)
        assert parse_small_integer(raw) == (int(raw) if is_canonical else None), raw
    assert parse_small_integer(b"1000000000") is None


@pytest.mark.parametrize("limit", [-(2**64), -(2**63), 0, 2**63])
def test_fits_int64_at_limits(limit: int) -> None:
    for number in range(limit - 2, limit + 3):
        assert fits_int64(number) == (-(2**63) <= number < 2**63)
