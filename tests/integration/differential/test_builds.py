"""A few seeds of each program; `python -m tests.integration.differential` runs many."""

import pytest

from resplock import compiled
from tests.integration.differential.comparing import PROGRAMS, difference

SEEDS = {"clusters": range(3, 5), "scripts": range(12), "tables": range(4)}


@pytest.mark.timeout(300)
@pytest.mark.parametrize("program", PROGRAMS)
def test_compiled_and_pure_python_builds_give_same_results(program: str) -> None:
    assert compiled.is_current(), "no machine code of these sources: run `make compile`"
    assert difference(program, SEEDS.get(program, range(40))) == ""
