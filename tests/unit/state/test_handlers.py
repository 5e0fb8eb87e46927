"""Every operation that can be logged can be applied; otherwise an entry would stop every replica."""

from typing import get_args

from resplock.operations import LoggedQuery, Operation, Query
from resplock.state import queries
from tests.unit.state.harness import new_table


def test_every_operation_has_a_handler() -> None:
    handled = {LoggedQuery, *new_table().handlers}
    missing = {kind.__name__ for kind in set(get_args(Operation)) - handled}
    assert not missing, "add them in resplock/state/table.py, to LockTable.handlers"


def test_every_query_has_a_handler() -> None:
    assert set(queries.HANDLERS) == set(get_args(Query))
