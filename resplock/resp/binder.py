"""Generate binders: functions that validate a command's argv and build an Operation, a Query or a LocalCall.

Pure. Binding is on the hot path of every command, so each declaration is compiled on first use into one flat
function, as `dataclasses` does for `__init__`. The binder of `LOCK.RELEASE key owner [VERSION v]` is
essentially:

    def bind(argv, db):
        count = len(argv)
        if count < 3:
            raise wrong_arity()
        v_version = 0
        v_key = argv[1]
        if not 1 <= len(v_key) <= 1024:
            raise bad_key(v_key)
        ...
        at = 3
        seen = 0
        while at < count:
            option = options_1.get(argv[at]) or options_1.get(argv[at].upper())
            at += 1
            if option == 1:
                ...
        return Release(prefixes[db] + v_key, v_owner, v_version)

Options that belong to a nested struct (`NestedOptions`) cost nothing if none of them is given: a single
branch skips their values and the conflict checks.

The generated source never contains client input. It appears in tracebacks. Errors are built by closures, off
the hot path.
"""

import linecache
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import msgspec

from resplock import limits
from resplock.operations import Operation, Query
from resplock.resp.arguments import (
    Argument,
    Block,
    Integer,
    Key,
    OneOf,
    PureToken,
    Text,
    is_option,
    join_alternatives,
    min_words,
    min_words_if_present,
)
from resplock.resp.validation import (
    PRINTABLE_NON_SPACE,
    BindErrors,
    RedisBindErrors,
    count_parser,
    fixed_error,
    integer_cache,
    integer_parser,
)
from resplock.types import DB_PREFIXES

if TYPE_CHECKING:
    from resplock.resp.command import Command


class LocalCall(msgspec.Struct, frozen=True):
    """A bound node-local command. `values` maps the declared arguments' field names to their values.

    Strings are bytes, numbers are int, a choice of keywords is an upper-case str, and lists are tuples. An
    omitted argument is None, or False for a keyword without a value, or () for a list.
    """

    command: Command
    values: dict[str, Any]
    argv: list[bytes]


type BoundCommand = Operation | Query | LocalCall
type Binder = Callable[[list[bytes], int], BoundCommand]


def field_default(struct_type: type[Any], argument: Argument) -> object:
    """Return the value of an omitted argument, which is the default of its field in `struct_type`."""
    for field in msgspec.structs.fields(struct_type):
        if field.name == argument.field_name and field.default is not msgspec.NODEFAULT:
            return field.default
    raise AssertionError(f"{struct_type.__name__}.{argument.field_name} has no default")


def compile_binder(command: Command) -> Binder:
    """Generate and compile a command's binder."""
    writer = _BinderGenerator(command)
    writer.emit_function()
    source = "\n".join(writer.lines) + "\n"
    filename = f"<binder of {command.name}>"
    exec(compile(source, filename, "exec"), writer.namespace)
    # Register the source, so that tracebacks can show its lines.
    linecache.cache[filename] = (len(source), None, source.splitlines(True), filename)
    bind: Binder = writer.namespace["bind"]
    return bind


class _BinderGenerator:
    """Generates the source code of one binder.

    `static_index` is the argv index of the next word if that index is known statically. Otherwise
    `static_index` is None, and the generated variable `at` tracks the index at run time.
    """

    def __init__(self, command: Command) -> None:
        self.command = command
        self.lines: list[str] = []
        self.depth = 0
        """The indentation level of the next line."""
        self.static_index: int | None = len(command.words)
        self.option_bits: dict[str, int] = {}  # the bit in `seen`, by option label and by target
        self.bits_used = 0
        """The number of bits assigned in `seen`, the generated mask of the options that were given."""
        self.loops = 0
        """The number of option loops so far, which makes the names of their keyword tables unique."""
        self.errors = (
            BindErrors(command.name)
            if command.is_native
            else RedisBindErrors(command.name, command.syntax_error)
        )
        self.namespace: dict[str, Any] = {
            "wrong_arity": command.wrong_arity,
            "too_many": command.too_many_arguments,
            "prefixes": DB_PREFIXES,
            "command": command,
            "Call": LocalCall,
        }

    # --- function structure ---

    def emit_function(self) -> None:
        command = self.command
        with self.indented("def bind(argv, db):"):
            self.emit_line("count = len(argv)")
            comparison = "!=" if command.arity > 0 else "<"
            with self.indented(f"if count {comparison} {command.min_argc}:"):
                self.emit_line("raise wrong_arity()")
            for target, default in self.initial_values(command.arguments, always_present=True):
                self.emit_line(f"v_{target} = {default!r}")
            if any(is_option(each) for each in _all_arguments(command.arguments)):
                self.emit_line("seen = 0")
            self.emit_sequence(command.arguments, last=True)
            self.emit_return()

    def emit_return(self) -> None:
        """Emit the conflict checks and the return statements."""
        nested, conflicts = self.command.nested, self.command.conflicts
        if nested is None:
            assert not conflicts, "only options that make a nested struct are compared"
            self.emit_line(f"return {self.result_expression()}")
            return
        values = {each.field_name: each for each in _valued_arguments(self.command.arguments)}
        inside = [name for name in nested.struct_type.__struct_fields__ if name in values]
        if not nested.always:
            mask = sum(
                self.option_bits[target] for target in nested.field_names if target in values
            )
            with self.indented(f"if not seen & {mask}:"):
                self.emit_line(f"return {self.result_expression()}")
        for number, conflict in enumerate(conflicts, 1):
            both = self.option_bits[conflict.first] | self.option_bits[conflict.second]
            contradiction = self.add_global(
                f"contradiction_{number}", self.errors.conflicting_options(conflict)
            )
            with self.indented(f"if seen & {both} == {both}:"):
                self.emit_line(f"raise {contradiction}()")
        if nested.extended is not None:
            fuller, builds = nested.extended
            known = [name for name in fuller.__struct_fields__ if name in values]
            given = [
                f"seen & {self.option_bits[target]} and "
                f"v_{target} != {field_default(fuller, values[target])!r}"
                for target in known
                if target not in inside
            ]
            with self.indented(f"if {' or '.join(given)}:"):
                self.emit_line(f"nested = {self.nested_expression(fuller, known, values)}")
                self.emit_line(f"return {self.result_expression({nested.field: 'nested'}, builds)}")
        self.emit_line(f"nested = {self.nested_expression(nested.struct_type, inside, values)}")
        if not nested.always:
            # Options that only repeat their defaults bind as if they were absent.
            none_given = self.add_global("none_given", nested.struct_type())
            with self.indented(f"if nested == {none_given}:"):
                self.emit_line(f"return {self.result_expression()}")
        self.emit_line(f"return {self.result_expression({nested.field: 'nested'})}")

    def nested_expression(
        self, struct_type: type[Any], field_names: list[str], values: dict[str, Argument]
    ) -> str:
        """Return the expression that constructs the nested `struct_type` from `field_names`."""
        always = self.command.nested.always if self.command.nested is not None else {}
        given = []
        for target in field_names:
            default = always.get(target, field_default(struct_type, values[target]))
            given.append(
                f"{target}=v_{target} if seen & {self.option_bits[target]} else {default!r}"
            )
        given += [f"{name}={value!r}" for name, value in always.items() if name not in field_names]
        return f"{self.add_global(struct_type.__name__, struct_type)}({', '.join(given)})"

    def initial_values(
        self, arguments: tuple[Argument, ...], *, always_present: bool
    ) -> Iterator[tuple[str, object]]:
        """Yield the field name and default value of each argument that may be omitted."""
        for argument in arguments:
            required = always_present and not argument.optional
            if argument.parts and not _has_value(argument):
                inside = required and not isinstance(argument, OneOf)
                yield from self.initial_values(argument.parts, always_present=inside)
            elif not required and not self.is_nested(argument):
                yield argument.field_name, self.default(argument)

    def is_nested(self, argument: Argument) -> bool:
        """Return whether the argument's value goes into the nested struct."""
        nested = self.command.nested
        return nested is not None and argument.field_name in nested.field_names

    def default(self, argument: Argument) -> object:
        """Return the value of an omitted argument."""
        builds = self.command.binds_to
        if builds is not None and argument.field_name in builds.__struct_fields__:
            return field_default(builds, argument)
        assert builds is None, f"{builds} has no {argument.field_name}"
        if argument.multiple or argument.counted:
            return ()
        return False if isinstance(argument, PureToken) else None

    def result_expression(
        self, extra_fields: dict[str, str] | None = None, builds: type[Any] | None = None
    ) -> str:
        """Return the expression that constructs the Operation, Query or LocalCall.

        extra_fields: expressions for additional fields.
        builds: the type to construct instead of the command's usual one.
        """
        values = {each.field_name: each for each in _valued_arguments(self.command.arguments)}
        builds = builds or self.command.binds_to
        if builds is None:
            pairs = ", ".join(f"{target!r}: v_{target}" for target in values)
            return f"Call(command, {{{pairs}}}, argv)"
        self.namespace[builds.__name__] = builds
        by_field = {
            _operation_field(each): _operand_expression(each) for target, each in values.items()
        } | {
            "db": "db",
            **(extra_fields or {}),
        }
        given: list[str] = []
        # Pass fields by position until one is left to its default, and by keyword from then on.
        skipped = False
        for field in builds.__struct_fields__:
            if field not in by_field:
                skipped = True
            elif skipped:
                given.append(f"{field}={by_field[field]}")
            else:
                given.append(by_field[field])
        return f"{builds.__name__}({', '.join(given)})"

    # --- argument sequences ---

    def emit_sequence(self, arguments: tuple[Argument, ...], *, last: bool) -> None:
        """Emit code for the positional arguments and then the options. With `last`, nothing may follow."""
        positional = [each for each in arguments if not is_option(each)]
        options = [each for each in arguments if is_option(each)]
        for number, argument in enumerate(positional):
            words_after = sum(map(min_words, positional[number + 1 :]))
            is_last = last and not options and number == len(positional) - 1
            self.emit_positional(argument, words_after, is_last=is_last)
        if options:
            self.emit_options(options, last=last)
        elif last and not _consumes_remaining_words(positional) and self.command.arity < 0:
            with self.indented(f"if {self.index_expression()} != count:"):
                self.emit_line("raise too_many(argv)")

    def emit_positional(self, argument: Argument, words_after: int, *, is_last: bool) -> None:
        """Emit code for a positional argument that is followed by at least `words_after` words."""
        if not argument.optional:
            self.emit_value(argument, words_after, is_last=is_last)
            return
        self.use_dynamic_index()
        with self.indented(f"if count - at > {words_after}:"):
            self.emit_value(argument, words_after, is_last=is_last)

    def emit_options(self, options: list[Argument], *, last: bool) -> None:
        """Emit the loop that parses options, which can appear in any order, each at most once."""
        self.use_dynamic_index()
        self.loops += 1
        table = f"options_{self.loops}"
        numbers: dict[bytes, int] = {}
        for number, option in enumerate(options, 1):
            for token in _tokens(option):
                numbers[token] = number
        self.namespace[table] = numbers
        blocks = [each for each in options if isinstance(each, Block) and each.token]
        # A keyword that is valid only inside another option gets an error that names that option.
        misplaced = [(part, each) for each in blocks for part in each.parts if part.token]
        for number, (part, _) in enumerate(misplaced, len(options) + 1):
            numbers[part.token.encode()] = number
        labels = [label for each in options for label in _labels(each)]
        with self.indented("while at < count:"):
            self.emit_line(f"option = {table}.get(argv[at]) or {table}.get(argv[at].upper())")
            self.emit_line("at += 1")
            branch = "if"
            for number, option in enumerate(options, 1):
                with self.indented(f"{branch} option == {number}:"):
                    self.emit_option(option, table, labels)
                branch = "elif"
            for number, (part, whole) in enumerate(misplaced, len(options) + 1):
                with self.indented(f"elif option == {number}:"):
                    error = self.errors.misplaced_option(part, whole)
                    self.emit_line(
                        f"raise {self.add_global(f'misplaced_{part.field_name}', error)}()"
                    )
            with self.indented("else:"):
                if last:
                    unknown = self.add_global("unknown", self.errors.unknown_option(labels))
                    self.emit_line(f"raise {unknown}(argv[at - 1])")
                else:
                    self.emit_line("at -= 1")
                    self.emit_line("break")

    def emit_option(self, option: Argument, table: str, labels: list[str]) -> None:
        """Emit code for one option whose token has been consumed."""
        # A repeatable choice is checked for each alternative instead, in `emit_alternatives`.
        if not option.multiple or not isinstance(option, OneOf):
            self.emit_duplicate_check(option, labels)
        if isinstance(option, PureToken):
            self.emit_line(f"v_{option.field_name} = True")
        elif not option.token:
            # The word is both the token and the value, as in SHUTDOWN [NOSAVE | SAVE].
            self.emit_line("at -= 1")
            self.emit_value(option, 0, is_last=False)
        else:
            # A choice or a counted list reports its own missing words, so only its first word is checked
            # here.
            has_own_error = isinstance(option, OneOf) or option.counted
            least = 1 if has_own_error else min_words_if_present(option) - 1
            missing = self.add_global(
                f"missing_{option.field_name}", self.errors.missing_value(option)
            )
            with self.indented("if at == count:" if least == 1 else f"if count - at < {least}:"):
                self.emit_line(f"raise {missing}(argv[at - 1])")
            self.emit_value(option, 0, is_last=False, table=table)

    def emit_duplicate_check(self, option: Argument, labels: list[str], label: str = "") -> None:
        """Emit the check that rejects a duplicate option."""
        bit = 1 << self.bits_used
        self.bits_used += 1
        parts = option.parts if isinstance(option, Block) else ()
        for name in (option.label, option.field_name, *(each.field_name for each in parts[:1])):
            self.option_bits.setdefault(name, bit)
        label = label or join_alternatives(*_labels(option))
        twice = self.add_global(
            f"twice_{option.field_name}", self.errors.duplicate_option(label, labels)
        )
        with self.indented(f"if seen & {bit}:"):
            self.emit_line(f"raise {twice}(argv[at - 1])")
        self.emit_line(f"seen |= {bit}")

    # --- single arguments ---

    def emit_value(
        self, argument: Argument, words_after: int, *, is_last: bool, table: str = ""
    ) -> None:
        """Emit code that reads an argument's words, after any token, into its variable."""
        if argument.counted:
            self.emit_counted_list(argument, words_after)
        elif isinstance(argument, Block) and argument.multiple:
            self.emit_repeated_block(argument)
        elif isinstance(argument, Block):
            self.emit_sequence(argument.arguments, last=is_last)
        elif isinstance(argument, OneOf) and argument.is_keyword_choice:
            self.emit_keyword_choice(argument)
        elif isinstance(argument, OneOf) and all(each.token for each in argument.arguments):
            self.emit_alternatives(argument)
        elif isinstance(argument, OneOf):
            self.emit_single_word_or_options(argument)
        elif argument.multiple:
            self.emit_repeated(argument, table)
        else:
            self.emit_scalar(argument, self.consume_word(), f"v_{argument.field_name}")

    def emit_scalar(self, argument: Argument, source: str, variable: str) -> None:
        """Emit code that validates one word and assigns it to `variable`."""
        target = argument.field_name
        if isinstance(argument, Integer):
            parse = self.add_global(f"parse_{target}", integer_parser(argument, self.errors))
            if argument.cached:
                known = self.add_global(f"known_{target}", integer_cache(argument))
                self.emit_line(f"{variable} = {known}.get({source})")
                with self.indented(f"if {variable} is None:"):
                    self.emit_line(f"{variable} = {parse}({source})")
            else:
                self.emit_line(f"{variable} = {parse}({source})")
            if argument.bounded_by:
                inside = _all_arguments(self.command.arguments)
                most = next(each for each in inside if each.field_name == argument.bounded_by)
                over = self.add_global(
                    f"over_{target}", self.errors.exceeds_argument(argument, most)
                )
                with self.indented(f"if {variable} > v_{argument.bounded_by}:"):
                    self.emit_line(f"raise {over}({variable}, v_{argument.bounded_by})")
            return
        assert isinstance(argument, Text), argument
        self.emit_line(f"{variable} = {source}")
        if argument.minimum:
            wrong = f"not {argument.minimum} <= len({variable}) <= {argument.maximum}"
        else:
            wrong = f"len({variable}) > {argument.maximum}"
        # The parser already enforces the default maximum length.
        if argument.minimum or argument.maximum < limits.ARGUMENT_BYTES_MAX:
            bad = self.add_global(f"bad_{target}", self.errors.bad_length(argument))
            with self.indented(f"if {wrong}:"):
                self.emit_line(f"raise {bad}({variable})")
        if argument.unprintable_error:
            visible = self.add_global("visible", PRINTABLE_NON_SPACE)
            unprintable = self.add_global(
                f"unprintable_{target}", fixed_error(argument.unprintable_error)
            )
            with self.indented(f"if {variable}.translate(None, {visible}):"):
                self.emit_line(f"raise {unprintable}()")

    def emit_keyword_choice(self, argument: OneOf) -> None:
        """Emit code for a choice of keywords."""
        variable = f"v_{argument.field_name}"
        table = self.add_global(
            f"words_{argument.field_name}",
            {part.token.encode(): part.token for part in argument.arguments},
        )
        source = self.consume_word()
        self.emit_line(f"{variable} = {table}.get({source}) or {table}.get({source}.upper())")
        with self.indented(f"if {variable} is None:"):
            bad = self.add_global(f"bad_{argument.field_name}", self.errors.bad_choice(argument))
            self.emit_line(f"raise {bad}({source})")
        if argument.flag:
            self.emit_line(f"{variable} = {variable} == {argument.flag!r}")

    def emit_alternatives(self, argument: OneOf) -> None:
        """Emit code for a choice of options with values, such as EXPIRES <BEFORE t | AFTER t>."""
        table = self.add_global(
            f"words_{argument.field_name}",
            {part.token.encode(): number for number, part in enumerate(argument.arguments, 1)},
        )
        self.use_dynamic_index()
        self.emit_line(f"which = {table}.get(argv[at].upper())")
        self.emit_line("at += 1")
        branch = "if"
        for number, part in enumerate(argument.arguments, 1):
            label = f"{argument.token} {part.token}".strip()
            with self.indented(f"{branch} which == {number}:"):
                if argument.multiple:
                    each = [f"{argument.token} {other.token}" for other in argument.arguments]
                    self.emit_duplicate_check(part, each, label)
                missing = self.add_global(
                    f"missing_{part.field_name}", self.errors.missing_value(part, label)
                )
                with self.indented("if at == count:"):
                    self.emit_line(f"raise {missing}(argv[at - 1])")
                self.emit_scalar(part, self.consume_word(), f"v_{part.field_name}")
            branch = "elif"
        with self.indented("else:"):
            bad = self.add_global(f"bad_{argument.field_name}", self.errors.bad_choice(argument))
            self.emit_line(f"raise {bad}(argv[at - 1])")

    def emit_single_word_or_options(self, argument: OneOf) -> None:
        """Emit code for CLIENT KILL: one remaining word is the first alternative; more are the second."""
        single, options = argument.arguments
        self.use_dynamic_index()
        with self.indented("if count - at == 1:"):
            self.emit_scalar(single, self.consume_word(), f"v_{single.field_name}")
        with self.indented("else:"):
            self.emit_sequence(options.parts, last=True)

    def emit_repeated(self, argument: Argument, table: str) -> None:
        """Emit code for a repeated argument, which ends at the end of argv or at the next option."""
        self.use_dynamic_index()
        items = f"items_{argument.field_name}"
        self.emit_line(f"{items} = []")
        more = "at < count" + (f" and argv[at].upper() not in {table}" if table else "")
        with self.indented(f"while {more}:"):
            self.emit_scalar(argument, self.consume_word(), "item")
            is_name = isinstance(argument, Key) and self.command.binds_to
            self.emit_line(f"{items}.append({'prefixes[db] + item' if is_name else 'item'})")
        if table:
            missing = self.add_global(
                f"missing_{argument.field_name}", self.errors.missing_value(argument)
            )
            with self.indented(f"if not {items}:"):
                self.emit_line(f"raise {missing}(argv[at - 1])")
        self.emit_line(f"v_{argument.field_name} = tuple({items})")

    def emit_repeated_block(self, argument: Block) -> None:
        """Emit code for a repeated block, which consumes the remaining words in fixed-size groups."""
        self.use_dynamic_index()
        with self.indented(f"if (count - at) % {len(argument.parts)}:"):
            self.emit_line("raise too_many(argv)")
        items, variables = f"items_{argument.field_name}", []
        self.emit_line(f"{items} = []")
        with self.indented("while at < count:"):
            for part in argument.parts:
                variables.append(f"item_{part.field_name}")
                self.emit_scalar(part, self.consume_word(), variables[-1])
            self.emit_line(f"{items}.append(({', '.join(variables)}))")
        self.emit_line(f"v_{argument.field_name} = tuple({items})")

    def emit_counted_list(self, argument: Argument, words_after: int) -> None:
        """Emit code for a counted list: a count followed by that many items."""
        assert argument.counted is not None
        self.use_dynamic_index()
        parts = argument.parts or (argument,)
        target, width = argument.field_name, len(parts)
        items = f"items_{target}"
        parse = self.add_global(f"count_{target}", count_parser(argument, self.errors))
        self.emit_line(f"number = {parse}(argv[at])")
        self.emit_line("at += 1")
        self.emit_line(f"end = at + number * {width}" if width > 1 else "end = at + number")
        short = self.add_global(f"short_{target}", self.errors.too_few_items(argument, width))
        limit = f"count - {words_after}" if words_after else "count"
        with self.indented(f"if end > {limit}:"):
            self.emit_line(f"raise {short}(number, {limit} - at)")
        self.emit_line(f"{items} = []")
        with self.indented("while at < end:"):
            variables = [f"item_{part.field_name}" for part in parts]
            for part, variable in zip(parts, variables, strict=True):
                self.emit_scalar(part, self.consume_word(), variable)
            operands = ", ".join(
                f"prefixes[db] + {variable}"
                if isinstance(part, Key) and self.command.binds_to
                else variable
                for part, variable in zip(parts, variables, strict=True)
            )
            self.emit_line(
                f"{items}.append(({operands}))" if width > 1 else f"{items}.append({operands})"
            )
        if argument.unique:
            repeated = self.add_global(f"repeated_{target}", self.errors.duplicate_item(argument))
            first = "item[0]" if argument.parts else "item"
            with self.indented(f"if len({{{first} for item in {items}}}) < number:"):
                self.emit_line(f"raise {repeated}()")
        self.emit_line(f"v_{target} = tuple({items})")

    # --- lines, names and positions ---

    def emit_line(self, text: str) -> None:
        self.lines.append("    " * self.depth + text)

    @contextmanager
    def indented(self, opening: str) -> Iterator[None]:
        self.emit_line(opening)
        self.depth += 1
        yield
        self.depth -= 1

    def add_global(self, name: str, value: object) -> str:
        """Add `value` to the generated code's globals, and return its name: `name`, made unique."""
        name = name.replace("-", "_").replace(":", "_")
        unique, number = name, 1
        while unique in self.namespace and self.namespace[unique] is not value:
            number += 1
            unique = f"{name}_{number}"
        self.namespace[unique] = value
        return unique

    def index_expression(self) -> str:
        """Return the expression for the index of the next word."""
        return "at" if self.static_index is None else str(self.static_index)

    def use_dynamic_index(self) -> None:
        """Track the index in the variable `at`, because it is no longer known statically."""
        if self.static_index is not None:
            self.emit_line(f"at = {self.static_index}")
            self.static_index = None

    def consume_word(self) -> str:
        """Consume the next word, and return the expression for it."""
        if self.static_index is not None:
            self.static_index += 1
            return f"argv[{self.static_index - 1}]"
        self.emit_line("word = argv[at]")
        self.emit_line("at += 1")
        return "word"


def _all_arguments(arguments: tuple[Argument, ...]) -> Iterator[Argument]:
    for argument in arguments:
        yield argument
        yield from _all_arguments(argument.parts)


def _has_value(argument: Argument) -> bool:
    """Return whether the argument binds to a single value, rather than to one value per part."""
    if isinstance(argument, OneOf):
        return argument.is_keyword_choice
    return not isinstance(argument, Block) or argument.multiple or argument.counted is not None


def _valued_arguments(arguments: tuple[Argument, ...]) -> Iterator[Argument]:
    """Yield the arguments that bind to a value, in order."""
    for argument in arguments:
        if _has_value(argument):
            yield argument
        else:
            yield from _valued_arguments(argument.parts)


def _operation_field(argument: Argument) -> str:
    """Return the Operation field that receives the argument's value."""
    is_one_key = isinstance(argument, Key) and not (argument.counted or argument.multiple)
    return "name" if is_one_key else argument.field_name


def _operand_expression(argument: Argument) -> str:
    """Return the expression for the argument's value in an Operation.

    `types.lock_name` is inlined, because a call would cost as much as binding one argument.
    """
    variable = f"v_{argument.field_name}"
    return f"prefixes[db] + {variable}" if _operation_field(argument) == "name" else variable


def _labels(argument: Argument) -> list[str]:
    """Return the keywords that can introduce an option, as str for error messages."""
    return [argument.token] if argument.token else [part.token for part in argument.parts]


def _tokens(argument: Argument) -> list[bytes]:
    """Return the keywords that can introduce an option, as bytes."""
    return [label.encode() for label in _labels(argument)]


def _consumes_remaining_words(positional: list[Argument]) -> bool:
    """Return whether the last argument's code already consumes or rejects all remaining words."""
    if not positional:
        return False
    final = positional[-1]
    if isinstance(final, Block):
        return final.counted is None
    if isinstance(final, OneOf):
        return not final.is_keyword_choice and not all(part.token for part in final.arguments)
    return final.multiple
