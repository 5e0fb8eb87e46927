"""Extract a command's keys, and describe their positions as Redis key specifications.

Pure. The positions are derived from the declared arguments.
"""

from collections.abc import Iterator

import msgspec

from resplock.errors import CommandError
from resplock.resp.arguments import Argument, Key, is_option, min_words, min_words_if_present


class KeySpec(msgspec.Struct, frozen=True):
    """The positions of some of a command's keys, modeled on Redis key specifications.

    keyword    the keyword that precedes the keys, searched for from `index`; if empty, they start at `index`
    counted    whether the keys are preceded by their number
    step       the distance from one key to the next
    variadic   whether the keys extend to the end of argv, except for the last `words_after` words
    more       the number of keys after the first
    key_flags  the Redis key flags; see `Key`
    """

    index: int
    keyword: bytes = b""
    counted: bool = False
    step: int = 1
    variadic: bool = False
    more: int = 0
    key_flags: str = ""
    words_after: int = 0

    @property
    def last_key(self) -> int:
        """The index of the last key if `variadic` is set, counted from the end: -1 is the last word."""
        return -1 - self.words_after


class KeyFinder:
    """Extracts the keys from one command's argv.

    first: the index of the first argument.
    can_repeat: whether an option can be repeated, with the last one winning. Binders reject that.
    """

    def __init__(self, arguments: tuple[Argument, ...], first: int, *, can_repeat: bool) -> None:
        self.specs, indexes = _merge_adjacent(_key_specs(arguments, first))
        self.spec_indexes = tuple(indexes.get(position) for position in range(len(arguments)))
        """For each top-level argument, the index of its specification in `specs`, or None without keys."""
        self._can_repeat = can_repeat
        options = [part for each in arguments for part in (each, *each.parts) if part.token]
        self._option_sizes = {each.token.encode(): min_words_if_present(each) for each in options}

    def find(self, argv: list[bytes]) -> list[tuple[bytes, KeySpec]]:
        """Return each key in `argv`, which must match the arity, with the specification that matched it.

        Raises CommandError with the message of COMMAND GETKEYS.
        """
        found: list[tuple[bytes, KeySpec]] = []
        for spec in self.specs:
            at = spec.index
            if spec.keyword:
                option_at = self._find_keyword(spec, argv)
                if option_at is None:
                    continue
                at = option_at + 1
            if not spec.counted:
                end = len(argv) - spec.words_after if spec.variadic else at + 1 + spec.more
                found += [(key, spec) for key in argv[at : end : spec.step]]
                continue
            number = argv[at] if at < len(argv) else b""
            # The length check keeps huge numerals from `int`; no command has 10^9 words. An invalid count
            # becomes 0, which the range check below rejects.
            count = int(number) if number.isdigit() and len(number) < 10 else 0
            if not 0 < count <= (len(argv) - at - 1) // spec.step:
                raise CommandError("Invalid arguments specified for command")
            keys = argv[at + 1 : at + 1 + count * spec.step : spec.step]
            found += [(key, spec) for key in keys]
        return found

    def _find_keyword(self, spec: KeySpec, argv: list[bytes]) -> int | None:
        """Return the index of the specification's keyword in `argv`, or None if it is absent."""
        found, at = None, spec.index
        while at < len(argv):
            word = argv[at].upper()
            if word == spec.keyword:
                found = at
                if not self._can_repeat:
                    break
            # Skip an option's values too, so that a value is never mistaken for the keyword.
            at += self._option_sizes.get(word, 1)
        return found


def _merge_adjacent(
    specs: Iterator[tuple[int, KeySpec]],
) -> tuple[tuple[KeySpec, ...], dict[int, int]]:
    """Merge the specifications of adjacent single keys.

    Return the result, and a map from each argument's position to the index of its specification.
    """
    found: list[KeySpec] = []
    indexes: dict[int, int] = {}
    for position, spec in specs:
        if found and spec == KeySpec(found[-1].index + found[-1].more + 1):
            found[-1] = msgspec.structs.replace(found[-1], more=found[-1].more + 1)
        else:
            found.append(spec)
        indexes[position] = len(found) - 1
    return tuple(found), indexes


def _key_specs(arguments: tuple[Argument, ...], index: int) -> Iterator[tuple[int, KeySpec]]:
    """Yield the position in `arguments` and the key specification of each argument that has keys.

    index: the argv index of the first argument.
    """
    for position, argument in enumerate(arguments):
        group = (argument, *argument.parts)
        keys = [part for part in group if isinstance(part, Key)]
        if keys:
            assert len(keys) == 1, "one key in a block"
            keyword = argument.token.encode()
            step = max(len(argument.parts), 1)
            spec = KeySpec(
                index,
                keyword,
                argument.counted is not None,
                step,
                argument.multiple,
                key_flags=keys[0].key_flags,
                words_after=sum(map(min_words, arguments[position + 1 :]))
                if argument.multiple
                else 0,
            )
            yield position, spec
        # Options follow the positional arguments in any order, so they do not shift the index.
        if not is_option(argument):
            index += min_words(argument)
