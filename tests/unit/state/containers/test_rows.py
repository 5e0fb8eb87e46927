"""The array-based queues and hash index, compared with lists."""

import random
from array import array

import pytest

from resplock.state.containers.rows import HashIndex, Links, RowQueue

ROWS = range(1, 300)


def new_links():
    links = Links()
    links.add_rows(array("I", [0] * len(ROWS)))
    return links


@pytest.mark.parametrize("seed", range(5))
def test_queues_that_share_links_match_lists(seed):
    rng, links = random.Random(seed), new_links()
    queues = [(RowQueue(links), []) for _ in range(3)]
    for _ in range(1_000):
        row = rng.choice(ROWS[: 4 + 10 * seed])
        queue, expected = next((each for each in queues if row in each[1]), rng.choice(queues))
        frozen, before = queue.frozen_rows(), expected.copy()
        if row in expected:
            queue.remove(row)
            expected.remove(row)
        else:
            queue.append(row)
            expected.append(row)
        assert list(frozen) == before
        for queue, expected in queues:
            assert list(queue.rows()) == expected
            assert [queue.first, queue.last] == (expected[:1] + expected[-1:] or [0, 0])


@pytest.mark.parametrize("seed", range(5))
def test_hash_index_keeps_order_through_collisions_and_growth(seed):
    rng, index = random.Random(seed), HashIndex(new_links())
    # Three of these share each chain.
    hashes = [low + (high << 12) for low in range(-4, 3) for high in range(3)]
    added = {}
    for _ in range(600):
        row = rng.choice(ROWS)
        if row in added:
            index.remove(row)
            del added[row]
        else:
            added[row] = rng.choice(hashes)
            index.add(added[row], row)
        for hashed in rng.sample(hashes, 3):
            assert index.find(hashed) == [each for each in added if added[each] == hashed]
