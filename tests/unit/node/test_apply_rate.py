"""The rate at which a node applies commands."""

from resplock.node.apply_rate import ApplyRate


def test_rate_is_zero_until_measured_and_survives_idle_time():
    rate = ApplyRate()
    assert rate.commands_in(1) == 0
    rate.record(1_000, 0.125)
    for _ in range(10_000):
        rate.record(0, 0)
    assert rate.commands_in(0.5) == 4_000


def test_one_expensive_batch_outweighs_many_cheap_commands():
    rate = ApplyRate()
    for _ in range(100):
        rate.record(10, 0.0001)
    rate.record(100, 0.2)
    assert rate.commands_in(1) < 1_000
