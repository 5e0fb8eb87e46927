"""Random selection from collections: SPOP, SRANDMEMBER, HRANDFIELD and ZRANDMEMBER.

Pure and deterministic. During `apply`, the seed is derived from the log index, so all replicas select the
same elements. Only `Random.random` may be used: replicas may run different Python versions, and it is the
only method whose output Python guarantees to keep stable.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from resplock import operations as ops
from resplock.limits import ELEMENTS_MAX, INTEGER_MAX
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger
from resplock.state.redis import elements
from resplock.state.redis.strings import NOTHING

_DRAWS_PER_INDEX: Final = 1 << 24
_COPIED_PER_DRAW: Final = 32
"""Copying this many names takes about as long as recording one swap."""
_TOO_MANY: Final = ops.Refused(f"a command returns {ELEMENTS_MAX} random elements at most")
LIMITS: Final[tuple[ops.Refused, ...]] = (_TOO_MANY,)
"""Errors for limits that Redis does not have."""


def seeded(ledger: Ledger, query: ops.DrawElements, index: int) -> ops.DrawElements:
    """Return the query with a fresh seed that is the same on every replica, for use during `apply`."""
    return replace(query, seed=_seed(ledger, index))


def _seed(ledger: Ledger, index: int) -> int:
    ledger.drawn += 1
    return (index * _DRAWS_PER_INDEX + ledger.drawn) % INTEGER_MAX + 1


def _pop(ledger: Ledger, operation: ops.PopMembers, index: int) -> ops.Answer:
    """Apply SPOP."""
    name, count = operation.name, operation.count
    found = elements.to_change(ledger, name, "set", index)
    if isinstance(found, ops.WrongType):
        return found
    if not len(found) or count == 0:
        return NOTHING if count is None else ops.Members(())
    popped = _some(found, Random(_seed(ledger, index)), 1 if count is None else count)
    for member in popped:
        elements.remove(ledger, name, found, member)
    elements.finish(ledger, name, found, index)
    return ops.Bulk(popped[0]) if count is None else ops.Members(tuple(popped))


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {ops.PopMembers: _pop}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""


def _draw(ledger: Ledger, query: ops.DrawElements) -> ops.Answer:
    """Evaluate SRANDMEMBER, HRANDFIELD or ZRANDMEMBER."""
    found = elements.to_read(ledger, query.name, query.kind)
    if isinstance(found, ops.WrongType):
        return found
    if found is None:
        return NOTHING if query.count is None else ops.Values(())
    if not query.seed:
        ledger.draws += 1
    rng = Random(query.seed or ledger.draws)
    if query.count is None:
        return ops.Bulk(_some(found, rng, 1)[0])
    if query.count < -ELEMENTS_MAX:
        return _TOO_MANY
    names = _some(found, rng, query.count)
    pairs = [(name, found.elements[name].value) for name in names]
    if query.with_values and query.kind == "hash":
        words = [
            word for name, value in pairs if isinstance(value, bytes) for word in (name, value)
        ]
        return elements.refusal_to_return(words) or ops.FieldValues(tuple(words))
    if refused := elements.refusal_to_return(names):
        return refused
    if not query.with_values:
        return ops.Values(tuple(names))
    return ops.Scored(tuple([(name, value) for name, value in pairs if isinstance(value, float)]))


READERS: Final[dict[type[Any], Callable[[Ledger, Any], ops.Answer]]] = {ops.DrawElements: _draw}
"""Handlers by query type: (ledger, query) -> answer."""


def _some(collection: Collection, rng: Random, count: int) -> list[bytes]:
    """Return up to `count` distinct random elements, or `-count` with repetition if `count` is negative."""
    names = collection.names()
    size = len(names)
    if count < 0:
        return [names[int(rng.random() * size)] for _ in range(-count)]
    if count >= size:
        return names.copy()
    # A partial Fisher-Yates shuffle. For many draws, it is fastest on a copy of the names.
    if count * _COPIED_PER_DRAW > size:
        names = names.copy()
        for place in range(count):
            other = place + int(rng.random() * (size - place))
            names[place], names[other] = names[other], names[place]
        return names[:count]
    # The same shuffle without a copy: `moved` records the swaps.
    drawn: list[bytes] = []
    moved: dict[int, bytes] = {}
    for place in range(count):
        other = place + int(rng.random() * (size - place))
        drawn.append(moved.get(other, names[other]))
        moved[other] = moved.get(place, names[place])
    return drawn
