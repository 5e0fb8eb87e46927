"""The docs show the stored results, with correct confidence intervals."""

import pytest

from bench import publish
from bench.output.report import confidence_interval


def test_docs_match_the_published_results() -> None:
    for path, content in publish.generated_files(*publish.stored_results()).items():
        assert path.read_text() == content, "run `python -m bench.publish`"


@pytest.mark.parametrize(
    ("count", "expected"), [(1, (1, 1)), (6, (1, 6)), (10, (2, 9)), (12, (3, 10)), (20, (6, 15))]
)
def test_confidence_interval_of_median_uses_sign_test_ranks(
    count: int, expected: tuple[int, int]
) -> None:
    assert confidence_interval(list(range(count, 0, -1))) == expected
