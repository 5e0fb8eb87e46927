"""The integer helpers agree with `int`."""

import re
from itertools import product

import pytest

from resplock.integers import fits_int64, parse_integer


def test_only_canonical_64_bit_integers_are_parsed() -> None:
    words = [bytes(each) for size in range(5) for each in product(b"-+/019: ", repeat=size)]
    edges = [
        sign * edge + step
        for edge in (10**18, 2**62, 2**63, 10**19, 2**64)
        for sign in (1, -1)
        for step in (-1, 0, 1)
    ]
    for raw in (*words, *[b"%d" % each for each in edges], b"1_" + b"0" * 17, b" " + b"1" * 18):
        is_valid = re.fullmatch(rb"0|-?[1-9][0-9]*", raw) and -(2**63) <= int(raw) < 2**63
        assert parse_integer(raw) == (int(raw) if is_valid else None), raw


@pytest.mark.parametrize("limit", [-(2**64), -(2**63), 0, 2**63])
def test_fits_int64_at_limits(limit: int) -> None:
    for number in range(limit - 2, limit + 3):
        assert fits_int64(number) == (-(2**63) <= number < 2**63)
