"""`Totals` and the record that snapshots and savepoints store."""

from resplock.state.components.records import TotalsRecord
from resplock.state.components.totals import Totals


def test_every_record_field_is_restored_and_saved() -> None:
    values = {name: number for number, name in enumerate(TotalsRecord.__struct_fields__, 1)}
    totals = Totals()
    assert totals.to_record() == TotalsRecord()
    totals.restore(TotalsRecord(**values))
    assert {name: getattr(totals, name) for name in values} == values
    assert totals.to_record() == TotalsRecord(**values)
