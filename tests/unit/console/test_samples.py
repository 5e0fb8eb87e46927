from resplock.console.samples import RATES, SAMPLES_MAX, Sample, Samples


def sample(at_ms: int) -> Sample:
    return Sample(at_ms, {}, {}, {})


def totals(number: int) -> dict[str, int]:
    return dict.fromkeys(RATES, number)


def test_rates_are_computed_since_last_available_totals() -> None:
    samples = Samples()
    samples.add(sample(1000), totals(10))
    samples.add(sample(3000), {})  # the totals were unavailable
    samples.add(sample(5000), totals(50))
    assert [each.rates for each in samples.after(0)] == [{}, {}, dict.fromkeys(RATES, 10.0)]


def test_samples_are_bounded_and_filtered_by_time() -> None:
    samples = Samples()
    for at_ms in range(SAMPLES_MAX + 10):
        samples.add(sample(at_ms), {})
    assert len(samples.after(-1)) == SAMPLES_MAX
    assert [each.at_ms for each in samples.after(SAMPLES_MAX + 7)] == [458, 459]
