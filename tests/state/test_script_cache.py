"""The replicated LRU order of the script cache."""

from __future__ import annotations

from resplock.script import script_sha1
from resplock.state.components.script_cache import ScriptCache

A, B = b"return 1", b"return 2"


def test_repeated_get_moves_script_to_end_after_any_other_change() -> None:
    cache = ScriptCache()
    cache.restore(script_sha1(A), A)
    for change in (
        lambda: cache.restore(script_sha1(B), B),
        lambda: cache.get(script_sha1(B)),
        lambda: cache.demote(script_sha1(A)),
    ):
        assert cache.get(script_sha1(A)) is not None
        assert cache.sources()[-1] == A
        change()
        assert cache.sources() == [A, B]
    cache.get(script_sha1(A))
    assert cache.sources() == [B, A]
    cache.clear()
    assert cache.get(script_sha1(A)) is None
