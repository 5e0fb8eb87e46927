"""The compiler, which turns a syntax tree into Python closures.

Pure. Each node becomes a function of a frame: `frame[0]` is the `Run`, and the other slots hold variables. On
entry, a block charges the steps of all its nodes, so every loop iteration costs steps.

A nested function must not use a sibling defined in the same enclosing function. In the compiled (mypyc)
build, the two would form a reference cycle, and only the garbage collector could free a discarded script.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from typing import Any, Final, TypeAlias, assert_never

from resplock import limits
from resplock.script import extended, stdlib, syntax
from resplock.script.errors import BuiltinError, LuaError, located_error
from resplock.script.power import power
from resplock.script.run import Run
from resplock.script.values import (
    Body,
    Function,
    Table,
    Value,
    divide,
    ieee_modulo,
    modulo,
    to_number,
    to_text,
    type_name,
)

Frame: TypeAlias = list[Any]
Evaluate: TypeAlias = Callable[[Frame], Value]
EvaluateAll: TypeAlias = Callable[[Frame], list[Value]]
Execute: TypeAlias = Callable[[Frame], "list[Value] | None"]
"""Executes a statement. The result is None to continue, BREAK to exit the loop, or else the return values of
the Lua function.
"""
Store: TypeAlias = Callable[[Frame, Value], None]

BREAK: Final[list[Value]] = []
"""The result of `break`. It is compared by identity, because an empty list is also a bare `return`."""
_TAIL_CALL: Final = Table()
"""Marks the result of a function that ends in a tail call: [_TAIL_CALL, the callee, its arguments...]."""

_CALL_FRAMES = 3
"""The Python stack frames used by one Lua call, not counting those of the nodes in the function's body."""
_FUNCTION_BYTES = 128
_TABLE_BYTES = 64
_COERCION_STEPS = 8
"""The cost, in steps, of an operator's string-to-number coercion."""


def compile_function(node: syntax.FunctionBody) -> Body:
    """Compile the top-level function of a script, which has no upvalues."""
    return _instantiate(node, _block(node.body), [])


# --- blocks and statements -----------------------------------------------------------------------


def _block(block: syntax.Block) -> Execute:
    statements = [_statement(each) for each in block.statements]
    cost = block.cost

    def execute(frame: Frame) -> list[Value] | None:
        run = frame[0]
        run.steps_left -= cost
        if run.steps_left < 0:
            run.spend(0)  # raises
        for statement in statements:
            result = statement(frame)
            if result is not None:
                return result
        return None

    return execute


def _statement(node: syntax.Statement) -> Execute:
    match node:
        case syntax.Declare():
            return _declare(node)
        case syntax.DeclareFunction():
            return _declare_function(node)
        case syntax.Assign():
            return _assign(node)
        case syntax.CallStatement():
            return _call_statement(node)
        case syntax.If():
            return _if(node)
        case syntax.While():
            return _repeat(node) if node.is_repeat else _while(node)
        case syntax.NumericFor():
            return _numeric_for(node)
        case syntax.GenericFor():
            return _generic_for(node)
        case syntax.Do():
            return _block(node.body)
        case syntax.Return():
            return _tail_call(node) if node.is_tail_call else _values(node.values)
        case syntax.Break():
            return lambda frame: BREAK
        case _:
            assert_never(node)


def _declare(node: syntax.Declare) -> Execute:
    stores = [_initialize(local) for local in node.locals]
    if len(stores) == 1 and len(node.values) == 1:
        store, evaluate = stores[0], _expression(node.values[0])

        def execute_one(frame: Frame) -> None:
            store(frame, evaluate(frame))

        return execute_one
    return _store_all(stores, _values(node.values))


def _store_all(stores: list[Store], values: EvaluateAll) -> Execute:
    def execute(frame: Frame) -> None:
        results = values(frame)
        for at, store in enumerate(stores):
            store(frame, results[at] if at < len(results) else None)

    return execute


def _initialize(local: syntax.Local) -> Store:
    """Return a function that initializes a new local. A captured local gets a fresh cell each time."""
    slot = local.slot

    def store(frame: Frame, value: Value) -> None:
        frame[slot] = value

    def store_in_cell(frame: Frame, value: Value) -> None:
        frame[slot] = [value]

    return store_in_cell if local.captured else store


def _declare_function(node: syntax.DeclareFunction) -> Execute:
    slot, make = node.local.slot, _function(node.function)

    def execute(frame: Frame) -> None:
        frame[slot] = make(frame)

    def execute_in_cell(frame: Frame) -> None:
        # The cell must exist before the closure is made, so that the function can capture itself.
        cell: list[Value] = [None]
        frame[slot] = cell
        cell[0] = function = make(frame)
        frame[0].track_reference(cell, function)

    return execute_in_cell if node.local.captured else execute


def _assign(node: syntax.Assign) -> Execute:
    if len(node.targets) == 1 and len(node.values) == 1:
        return _assign_one(node.targets[0], node.values[0])
    targets = [_assignment_target(target) for target in node.targets]
    values = _values(node.values)

    def execute(frame: Frame) -> None:
        stores = [resolve(frame) for resolve in targets]
        results = values(frame)
        for at in reversed(range(len(stores))):  # so that the first one wins, as in Lua
            stores[at](frame, results[at] if at < len(results) else None)

    return execute


def _assign_one(target: syntax.ReadLocal | syntax.Field, value: syntax.Expression) -> Execute:
    resolve, evaluate = _assignment_target(target), _expression(value)

    def execute(frame: Frame) -> None:
        resolve(frame)(frame, evaluate(frame))

    return execute


def _assignment_target(target: syntax.ReadLocal | syntax.Field) -> Callable[[Frame], Store]:
    """Compile an assignment target. The result evaluates the target's operands and returns its setter."""
    if isinstance(target, syntax.ReadLocal):
        store = _reassign(target.local)
        return lambda frame: store
    of, key, line = _expression(target.of), _expression(target.key), target.line

    def place(frame: Frame) -> Store:
        table, at = of(frame), key(frame)

        def store(frame: Frame, value: Value) -> None:
            if type(table) is not Table:
                raise located_error(
                    line, b"attempt to index %b" % _describe_operand(target.of, table)
                )
            _set_field(frame[0], table, at, value, line)

        return store

    return place


def _reassign(local: syntax.Local) -> Store:
    slot = local.slot

    def store(frame: Frame, value: Value) -> None:
        frame[slot] = value

    def store_in_cell(frame: Frame, value: Value) -> None:
        frame[slot][0] = value
        if not isinstance(value, (float, bytes)):
            frame[0].track_reference(frame[slot], value)

    return store_in_cell if local.captured else store


def _set_field(run: Run, table: Table, key: Value, value: Value, line: int) -> None:
    if table.frozen:
        raise located_error(line, b"Attempt to modify a readonly table")
    _check_key(key, line)
    run.charge_memory(limits.SCRIPT_ELEMENT_BYTES)
    if not isinstance(value, (float, bytes)):
        run.track_reference(table, value)
    if not isinstance(key, (float, bytes)):
        run.track_reference(table, key)
    table.set(key, value)


def _check_key(key: Value, line: int) -> None:
    if key is None:
        raise located_error(line, b"table index is nil")
    # Only NaN differs from itself.
    if key != key:
        raise located_error(line, b"table index is NaN")


def _call_statement(node: syntax.CallStatement) -> Execute:
    call = _call(node.call)

    def execute(frame: Frame) -> None:
        call(frame)

    return execute


def _if(node: syntax.If) -> Execute:
    arms = [(_expression(condition), _block(body)) for condition, body in node.arms]
    otherwise = _block(node.otherwise) if node.otherwise else None

    def execute(frame: Frame) -> list[Value] | None:
        for condition, body in arms:
            value = condition(frame)
            if value is not None and value is not False:
                return body(frame)
        return otherwise(frame) if otherwise else None

    return execute


# --- loops ---------------------------------------------------------------------------------------


def _while(node: syntax.While) -> Execute:
    condition, body = _expression(node.condition), _block(node.body)

    def execute(frame: Frame) -> list[Value] | None:
        while True:
            value = condition(frame)
            if value is None or value is False:
                return None
            result = body(frame)
            if result is not None:
                return None if result is BREAK else result

    return execute


def _repeat(node: syntax.While) -> Execute:
    condition, body = _expression(node.condition), _block(node.body)

    def execute(frame: Frame) -> list[Value] | None:
        while True:
            result = body(frame)
            if result is not None:
                return None if result is BREAK else result
            value = condition(frame)
            if value is not None and value is not False:
                return None

    return execute


def _numeric_for(node: syntax.NumericFor) -> Execute:
    start, stop = _expression(node.start), _expression(node.stop)
    step = _expression(node.step) if node.step else _constant(1.0)
    store, body, line = _initialize(node.local), _block(node.body), node.line

    def execute(frame: Frame) -> list[Value] | None:
        first, last, stride = start(frame), stop(frame), step(frame)
        number, end = (
            _for_operand(first, b"initial value", line),
            _for_operand(last, b"limit", line),
        )
        by = _for_operand(stride, b"step", line)
        while number <= end if by > 0 else number >= end:
            store(frame, number)
            result = body(frame)
            if result is not None:
                return None if result is BREAK else result
            number += by
        return None

    return execute


def _for_operand(value: Value, name: bytes, line: int) -> float:
    number = to_number(value)
    if number is None:
        raise located_error(line, b"'for' %b must be a number" % name)
    return number


def _generic_for(node: syntax.GenericFor) -> Execute:
    values, body, line = _values(node.values), _block(node.body), node.line
    stores = [_initialize(local) for local in node.locals]

    def execute(frame: Frame) -> list[Value] | None:
        # Lua pads the list with nils to three values.
        initial = [*values(frame), None, None, None]
        iterator, state, control = initial[0], initial[1], initial[2]
        while True:
            if type(iterator) is not Function:
                raise located_error(line, f"attempt to call a {type_name(iterator)} value".encode())
            results = _invoke(iterator, frame[0], [state, control], line)
            control = results[0] if results else None
            if control is None:
                return None
            for at, store in enumerate(stores):
                store(frame, results[at] if at < len(results) else None)
            result = body(frame)
            if result is not None:
                return None if result is BREAK else result

    return execute


# --- expressions ---------------------------------------------------------------------------------


def _values(nodes: list[syntax.Expression]) -> EvaluateAll:
    """Compile an expression list. A call in the last position contributes all of its results."""
    if not nodes:
        return lambda frame: []
    last = nodes[-1]
    if isinstance(last, syntax.Call):
        call, first = _call(last), [_expression(node) for node in nodes[:-1]]
        if not first:
            return call
        return lambda frame: [*[evaluate(frame) for evaluate in first], *call(frame)]
    evaluates = [_expression(node) for node in nodes]
    if len(evaluates) == 1:
        return _as_list(evaluates[0])
    return lambda frame: [evaluate(frame) for evaluate in evaluates]


def _expression(node: syntax.Expression) -> Evaluate:
    match node:
        case syntax.Constant():
            return _constant(node.value)
        case syntax.ReadLocal():
            return _read_local(node.local)
        case syntax.ReadGlobal():
            return _read_global(node)
        case syntax.Field():
            return _field(node)
        case syntax.Call():
            return _first_result(_call(node))
        case syntax.Parenthesized():
            return _expression(node.inner)
        case syntax.Unary():
            return _unary(node)
        case syntax.Binary():
            return _binary(node)
        case syntax.Concatenation():
            return _concatenation(node)
        case syntax.Constructor():
            return _constructor(node)
        case syntax.FunctionBody():
            return _function(node)
        case _:
            assert_never(node)


def _constant(value: Value) -> Evaluate:
    return lambda frame: value


def _read_local(local: syntax.Local) -> Evaluate:
    slot = local.slot
    if not local.captured:
        return operator.itemgetter(slot)
    return lambda frame: frame[slot][0]


def _read_global(node: syntax.ReadGlobal) -> Evaluate:
    if node.name == "KEYS":
        return lambda frame: frame[0].keys
    if node.name == "ARGV":
        return lambda frame: frame[0].argv
    return _constant(node.builtin)


def _builtin_field(node: syntax.Field) -> Evaluate | None:
    """Resolve a field of a read-only built-in table, such as `redis.call`, at compile time; else None."""
    if not (isinstance(node.of, syntax.ReadGlobal) and isinstance(node.key, syntax.Constant)):
        return None
    table = node.of.builtin
    return _constant(table.get(node.key.value)) if isinstance(table, Table) else None


def _field(node: syntax.Field) -> Evaluate:
    builtin = _builtin_field(node)
    if builtin is not None:
        return builtin
    of, key, line = _expression(node.of), _expression(node.key), node.line

    def evaluate(frame: Frame) -> Value:
        table, at = of(frame), key(frame)
        if type(table) is Table:
            return table.get(at)
        if type(table) is bytes:
            return _string_methods(frame[0]).get(at)
        raise located_error(line, b"attempt to index %b" % _describe_operand(node.of, table))

    return evaluate


def _string_methods(run: Run) -> Table:
    return extended.STRING if run.dialect.is_extended else stdlib.STRING


def _first_result(call: EvaluateAll) -> Evaluate:
    def evaluate(frame: Frame) -> Value:
        values = call(frame)
        return values[0] if values else None

    return evaluate


def _call(node: syntax.Call) -> EvaluateAll:
    if node.method is not None:
        return _method_call(node, node.method)
    function, arguments, line = _expression(node.function), _values(node.arguments), node.line

    def call(frame: Frame) -> list[Value]:
        callee = function(frame)
        results = arguments(frame)
        if type(callee) is not Function:
            raise located_error(
                line, b"attempt to call %b" % _describe_operand(node.function, callee)
            )
        try:
            return callee.call(frame[0], results)
        except LuaError as error:
            error.leave_call(line)
            raise
        except BuiltinError as error:
            raise located_error(line, error.text) from None

    return call


def _method_call(node: syntax.Call, method: bytes) -> EvaluateAll:
    of, arguments, line = _expression(node.function), _values(node.arguments), node.line

    def call(frame: Frame) -> list[Value]:
        subject = of(frame)
        table = _string_methods(frame[0]) if type(subject) is bytes else subject
        if type(table) is not Table:
            raise located_error(
                line, b"attempt to index %b" % _describe_operand(node.function, subject)
            )
        callee = table.get(method)
        results = arguments(frame)
        if type(callee) is not Function:
            raise located_error(line, b"attempt to call %b" % _describe_method(method, callee))
        return _invoke(callee, frame[0], [subject, *results], line)

    return call


def _tail_call(statement: syntax.Return) -> Execute:
    """Compile `return f()`. A callee that has tail calls itself runs after this function has returned."""
    node = statement.values[0]
    assert isinstance(node, syntax.Call)
    function, arguments = _expression(node.function), _values(node.arguments)
    operand, method, line = node.function, node.method, node.line

    def execute(frame: Frame) -> list[Value]:
        subject = function(frame)
        if method is None:
            callee, results = subject, arguments(frame)
        else:
            table = _string_methods(frame[0]) if type(subject) is bytes else subject
            if type(table) is not Table:
                raise located_error(
                    line, b"attempt to index %b" % _describe_operand(operand, subject)
                )
            callee, results = table.get(method), [subject, *arguments(frame)]
        if type(callee) is not Function:
            described = (
                _describe_operand(operand, callee)
                if method is None
                else _describe_method(method, callee)
            )
            raise located_error(line, b"attempt to call %b" % described)
        # A callee without tail calls cannot continue the chain, so it is called directly.
        if callee.until_tail_call is None:
            return _invoke(callee, frame[0], results, line)
        return [_TAIL_CALL, callee, *results]

    return execute


def _with_tail_calls(first: Body) -> Body:
    """Return a body that runs `first`, and then each tail call in turn."""

    def call(run: Run, arguments: list[Value]) -> list[Value]:
        results = first(run, arguments)
        while results and results[0] is _TAIL_CALL:
            callee = results[1]
            assert isinstance(callee, Function)
            following = callee.until_tail_call
            assert following is not None
            results = following(run, results[2:])
        return results

    return call


def _invoke(function: Function, run: Run, arguments: list[Value], line: int) -> list[Value]:
    try:
        return function.call(run, arguments)
    except LuaError as error:
        error.leave_call(line)
        raise
    except BuiltinError as error:
        raise located_error(line, error.text) from None


def _describe_method(method: bytes, value: Value) -> bytes:
    return b"method '%b' (a %b value)" % (method, type_name(value).encode())


def _describe_operand(node: syntax.Expression, value: Value) -> bytes:
    """Describe an operand for an error message, in the wording of Lua 5.1."""
    kind = type_name(value)
    match node:
        case syntax.ReadLocal():
            where = "upvalue" if node.local.is_upvalue else "local"
            return f"{where} '{node.local.name}' (a {kind} value)".encode()
        case syntax.ReadGlobal():
            return f"global '{node.name}' (a {kind} value)".encode()
        case syntax.Field(key=syntax.Constant(value=bytes() as name)):
            return b"field '%b' (a %b value)" % (name, kind.encode())
        case syntax.Field():
            return f"field '?' (a {kind} value)".encode()
        case _:
            return f"a {kind} value".encode()


# --- operators -----------------------------------------------------------------------------------


def _unary(node: syntax.Unary) -> Evaluate:
    operand, line = _expression(node.operand), node.line
    if node.operator == "not":

        def negate(frame: Frame) -> Value:
            value = operand(frame)
            return value is None or value is False

        return negate

    def minus(frame: Frame) -> Value:
        value = operand(frame)
        if type(value) is float:
            return -value
        frame[0].spend(_COERCION_STEPS)
        number = to_number(value)
        if number is None:
            text = b"attempt to perform arithmetic on %b" % _describe_operand(node.operand, value)
            raise located_error(line, text)
        return -number

    def length(frame: Frame) -> Value:
        value = operand(frame)
        if type(value) is bytes:
            return float(len(value))
        if type(value) is Table:
            return float(len(value.items))
        raise located_error(
            line, b"attempt to get length of %b" % _describe_operand(node.operand, value)
        )

    return minus if node.operator == "-" else length


def _binary(node: syntax.Binary) -> Evaluate:
    match node.operator:
        case "and":
            return _and(node)
        case "or":
            return _or(node)
        case "==":
            return _equality(node)
        case "~=":
            return _not(_equality(node))
        case "<" | "<=" | ">" | ">=":
            return _comparison(node)
        case "^":
            return _power(node)
        case _:
            return _arithmetic(node)


def _and(node: syntax.Binary) -> Evaluate:
    left, right = _expression(node.left), _expression(node.right)

    def evaluate(frame: Frame) -> Value:
        value = left(frame)
        return value if value is None or value is False else right(frame)

    return evaluate


def _or(node: syntax.Binary) -> Evaluate:
    left, right = _expression(node.left), _expression(node.right)

    def evaluate(frame: Frame) -> Value:
        value = left(frame)
        return right(frame) if value is None or value is False else value

    return evaluate


def _equality(node: syntax.Binary) -> Evaluate:
    left, right = _expression(node.left), _expression(node.right)

    def evaluate(frame: Frame) -> Value:
        one, other = left(frame), right(frame)
        if type(one) is not type(other):
            return False
        if type(one) is bytes:
            _charge_comparison(frame[0], one)
        return one == other

    return evaluate


def _not(evaluate: Evaluate) -> Evaluate:
    return lambda frame: not evaluate(frame)


def _comparison(node: syntax.Binary) -> Evaluate:
    left, right, line = _expression(node.left), _expression(node.right), node.line
    # Lua evaluates `a > b` as `b < a`, so its error names the operands in that order.
    compare, is_swapped = _COMPARISONS[node.operator], node.operator in (">", ">=")

    def evaluate(frame: Frame) -> Value:
        one, other = left(frame), right(frame)
        if type(one) is type(other):
            if type(one) is bytes:
                _charge_comparison(frame[0], one)
                return compare(one, other)
            if type(one) is float:
                return compare(one, other)
        raise located_error(
            line, _comparison_error(other, one) if is_swapped else _comparison_error(one, other)
        )

    return evaluate


def _charge_comparison(run: Run, text: bytes) -> None:
    """Charge the steps for comparing a long string."""
    if len(text) > limits.SCRIPT_BYTES_COMPARED_PER_STEP:
        run.spend(len(text) // limits.SCRIPT_BYTES_COMPARED_PER_STEP)


_COMPARISONS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def _comparison_error(left: Value, right: Value) -> bytes:
    one, other = type_name(left), type_name(right)
    if one == other:
        return f"attempt to compare two {one} values".encode()
    return f"attempt to compare {one} with {other}".encode()


_ARITHMETIC: Final[dict[str, Callable[[float, float], float]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": divide,
    "%": modulo,
    "mod": ieee_modulo,
}


def _arithmetic(node: syntax.Binary) -> Evaluate:
    left, right = _expression(node.left), _expression(node.right)
    compute, line = _ARITHMETIC[node.operator], node.line

    def evaluate(frame: Frame) -> Value:
        one, other = left(frame), right(frame)
        if type(one) is float and type(other) is float:
            return compute(one, other)
        frame[0].spend(_COERCION_STEPS)
        first, second = to_number(one), to_number(other)
        if first is None:
            wrong = _describe_operand(node.left, one)
        elif second is None:
            wrong = _describe_operand(node.right, other)
        else:
            return compute(first, second)
        raise located_error(line, b"attempt to perform arithmetic on %b" % wrong)

    return evaluate


def _power(node: syntax.Binary) -> Evaluate:
    left, right = _expression(node.left), _expression(node.right)

    def evaluate(frame: Frame) -> Value:
        one, other = left(frame), right(frame)
        base, exponent = to_number(one), to_number(other)
        if base is None:
            wrong = _describe_operand(node.left, one)
        elif exponent is None:
            wrong = _describe_operand(node.right, other)
        else:
            return power(frame[0], base, exponent)
        raise located_error(node.line, b"attempt to perform arithmetic on %b" % wrong)

    return evaluate


def _concatenation(node: syntax.Concatenation) -> Evaluate:
    operands, line = [_expression(operand) for operand in node.operands], node.line

    def evaluate(frame: Frame) -> Value:
        values = [operand(frame) for operand in operands]
        pieces: list[bytes] = []
        total = 0
        for at, value in enumerate(values):
            piece = value if type(value) is bytes else to_text(value)
            if piece is None:
                raise located_error(
                    line, b"attempt to concatenate %b" % _describe_operand(node.operands[at], value)
                )
            pieces.append(piece)
            total += len(piece)
        run: Run = frame[0]
        run.charge_string(total)
        return b"".join(pieces)

    return evaluate


# --- tables and functions ------------------------------------------------------------------------


def _constructor(node: syntax.Constructor) -> Evaluate:
    if any(key is not None for key, _ in node.parts):
        return _constructor_with_fields(node)
    items = _values([value for _, value in node.parts])

    def evaluate(frame: Frame) -> Value:
        values = items(frame)
        frame[0].charge_memory(_TABLE_BYTES + limits.SCRIPT_ELEMENT_BYTES * len(values))
        return Table(list(values))

    return evaluate


def _constructor_with_fields(node: syntax.Constructor) -> Evaluate:
    """Compile a table constructor with keyed fields. Positional items override fields with the same key."""
    line, last = node.line, node.parts[-1][1]
    parts = [
        (
            None if key is None else _expression(key),
            # Only a call in the last position contributes all of its results.
            _values([value]) if value is last else _as_list(_expression(value)),
        )
        for key, value in node.parts
    ]

    def evaluate(frame: Frame) -> Value:
        items: list[Value] = []
        fields: list[tuple[Value, Value]] = []
        for key, values in parts:
            if key is None:
                items += values(frame)
                continue
            at, results = key(frame), values(frame)
            _check_key(at, line)
            fields.append((at, results[0] if results else None))
        frame[0].charge_memory(
            _TABLE_BYTES + limits.SCRIPT_ELEMENT_BYTES * (len(items) + len(fields))
        )
        item_count = len(items)
        table = Table(items)
        for at, value in fields:
            if not (type(at) is float and 1 <= at <= item_count and at.is_integer()):
                table.set(at, value)
        return table

    return evaluate


def _as_list(evaluate: Evaluate) -> EvaluateAll:
    return lambda frame: [evaluate(frame)]


def _function(node: syntax.FunctionBody) -> Evaluate:
    body = _block(node.body)

    def make(frame: Frame) -> Value:
        frame[0].charge_memory(_FUNCTION_BYTES)
        cells = [(own, frame[outer]) for outer, own in node.upvalues]
        call = _instantiate(node, body, cells)
        if node.has_tail_calls:
            return Function(node.name, _with_tail_calls(call), call)
        return Function(node.name, call)

    return make


def _instantiate(node: syntax.FunctionBody, body: Execute, cells: list[tuple[int, Any]]) -> Body:
    """Return a closure: the compiled body, bound to its captured cells."""
    size, depth = node.size, node.height + _CALL_FRAMES
    stores = [_initialize(parameter) for parameter in node.parameters]

    def call(run: Run, arguments: list[Value]) -> list[Value]:
        run.enter(depth)
        frame: Frame = [None] * size
        frame[0] = run
        for at, store in enumerate(stores):
            store(frame, arguments[at] if at < len(arguments) else None)
        for slot, cell in cells:
            frame[slot] = cell
        result = body(frame)
        run.leave(depth)
        return [] if result is None else result

    return call
