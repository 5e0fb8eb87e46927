"""Follow the arguments of a call through the decorators below `locked`.

`functools.wraps` gives a wrapper the signature of the function that it wraps, even if it supplies some
arguments itself, as in `function(session, *args, **kwargs)`. The caller's arguments would then be matched
with the wrong parameters. No attribute reveals this, so this module reads the wrapper's bytecode, which,
unlike its source, is always available.

Only a direct call of the wrapped function with the wrapper's `*args` is understood. Any other wrapper is
assumed to pass its arguments on unchanged, and its route is marked as a guess.
"""

import dis
import inspect
from annotationlib import Format
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise, takewhile
from types import CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

from resplock.client.decorator.references import is_a

UNKNOWN: Any = object()
"""Stands for an argument that a decorator computes."""

_LAYERS_MAX = 100
_ROUTES_MAX = 64


class Arguments(NamedTuple):
    """The arguments that a function receives."""

    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    named: dict[str, Any]
    """The caller's positional arguments, by their names in a wrapper that has no `*args`."""


class _Call(NamedTuple):
    """How a wrapper calls its function: with the `leading` arguments, and then `*args[skipped:]`.

    leading: for each argument, the name of the wrapper's parameter, or None if it is computed.
    skipped: None if the remaining arguments are rearranged in an unknown way.
    is_by_name: whether the wrapper has no `*args`, so that its parameters say what each argument is.
    """

    leading: tuple[str | None, ...]
    skipped: int | None = 0
    is_by_name: bool = False


type _Step = Callable[[Arguments], Arguments]


class Routes:
    """The ways in which the arguments of a call can reach the innermost function."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.is_wrapped = False
        """Whether a decorator lies between the caller and the innermost function."""
        self.is_guess = False
        """Whether a wrapper was not understood."""
        self._routes: list[tuple[_Step, ...]] = [()]
        for _ in range(_LAYERS_MAX):
            if (inner := self._enter(function)) is None:
                break
            function = inner
        self.signature = signature(function)
        """The signature of the innermost function."""

    def follow(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Iterator[Arguments]:
        """Yield the innermost function's arguments, once for each route."""
        for route in self._routes:
            arguments = Arguments(args, kwargs, {})
            for step in route:
                arguments = step(arguments)
            yield arguments

    def _enter(self, layer: Any) -> Any:
        """Add the steps of one layer, and return the callable below it, or None if it is the innermost."""
        if is_a(layer, MethodType):
            self._add([partial(_prepend, (layer.__self__,), {})])
            return layer.__func__
        wrapped = getattr(layer, "__wrapped__", None)
        # A declared signature is authoritative, unless `wraps` only copied it from the wrapped function.
        declared = getattr(layer, "__signature__", None)
        if declared is not None and declared is not getattr(wrapped, "__signature__", None):
            self.is_wrapped |= wrapped is not None
            self.is_guess = True
            return None
        if is_a(layer, partial):
            self._add([partial(_prepend, layer.args, layer.keywords)])
            return layer.func
        if wrapped is not None:
            self.is_wrapped = True
            names, calls = _read_wrapper(layer, wrapped)
            self.is_guess |= not calls or calls[0].is_by_name
            self._add([partial(_forward, names, each) for each in calls or [_Call(names)]])
        elif not is_a(layer, type) and hasattr(type(layer).__call__, "__wrapped__"):
            return MethodType(type(layer).__call__, layer)
        return wrapped

    def _add(self, alternatives: Sequence[_Step]) -> None:
        """Extend each route with each alternative. If that makes too many, treat the arguments as unknown."""
        if len(self._routes) * len(alternatives) > _ROUTES_MAX:
            alternatives = [partial(_forward, (), _Call((), None))]
        self._routes = [(*route, step) for route in self._routes for step in alternatives]


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """Return the signature of `function`, without evaluating its annotations."""
    # The default format evaluates annotations, which may name a class that is not defined yet.
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def _prepend(args: tuple[Any, ...], kwargs: dict[str, Any], given: Arguments) -> Arguments:
    return Arguments((*args, *given.args), {**kwargs, **given.kwargs}, given.named)


def _forward(names: tuple[str, ...], call: _Call, given: Arguments) -> Arguments:
    """Pass arguments through a wrapper whose positional parameters are `names`."""
    own, rest = dict(zip(names, given.args, strict=False)), given.args[len(names) :]
    named = {**own, **given.named} if call.is_by_name else given.named
    if call.skipped is None:  # the positions are unknown
        return Arguments((UNKNOWN,) * len(given.args), given.kwargs, named)
    if len(call.leading) == len(names) + call.skipped:  # it may convert arguments, but moves none
        return given._replace(named=named)
    own.update({name: given.kwargs[name] for name in names if name in given.kwargs})
    leading = (own.get(name or "", UNKNOWN) for name in call.leading)
    kwargs = {name: value for name, value in given.kwargs.items() if name not in names}
    return Arguments((*leading, *rest[call.skipped :]), kwargs, named)


# --- bytecode ------------------------------------------------------------------------------------


class _Instruction(NamedTuple):
    """An instruction, without the differences between Python versions that do not matter here."""

    name: str
    value: Any = None
    stack_effect: int = 0
    offset: int = -1


_LOAD, _JUMP = "load a variable", "jump"
_END = [_Instruction("end")] * 4
"""Padding, so that a pattern can look ahead."""


def _read_wrapper(wrapper: Any, wrapped: Any) -> tuple[tuple[str, ...], list[_Call]]:
    """Return the wrapper's positional parameters, and its calls of `wrapped` that are understood."""
    is_function = is_a(wrapper, FunctionType)
    function = wrapper if is_function else type(wrapper).__call__
    if not is_a(function, FunctionType):  # written in C, like `lru_cache`
        return (), []
    code = function.__code__
    # For a callable object, skip `self`.
    names = code.co_varnames[0 if is_function else 1 : code.co_argcount]
    if not code.co_flags & inspect.CO_VARARGS:
        return names, [_Call(names, is_by_name=True)]
    args = code.co_varnames[code.co_argcount + code.co_kwonlyargcount]
    instructions = [*_instructions(code), *_END]
    # The position after each load of the wrapped function.
    starts = [
        index + len(path)
        for path in _paths_to(wrapped, wrapper)
        for index in range(len(instructions))
        if [each[:2] for each in instructions[index : index + len(path)]] == path
    ]
    calls = dict.fromkeys(_read_call(instructions[start:], args) for start in starts)
    is_changed = any(each.name.startswith("STORE") and each.value == args for each in instructions)
    if _prepends_to(instructions, args, is_called=any(calls)):
        return names, [_Call((), None)]  # rearranged in an unknown way
    # A wrapper that assigns to `args` usually converts them, so its calls count, unless they move none.
    return names, [each for each in calls if each and (each.leading != names or not is_changed)]


def _paths_to(wrapped: Any, wrapper: Any) -> Iterator[list[tuple[str, str]]]:
    """Yield the instructions with which the wrapper can load `wrapped`."""
    if is_a(wrapper, FunctionType):
        for name, cell in zip(
            wrapper.__code__.co_freevars, wrapper.__closure__ or (), strict=False
        ):
            with suppress(ValueError):  # the variable is not assigned yet
                if cell.cell_contents is wrapped:
                    yield [(_LOAD, name)]
        return
    instance = type(wrapper).__call__.__code__.co_varnames[0]
    for name, value in getattr(wrapper, "__dict__", {}).items():
        if value is wrapped:
            yield [(_LOAD, instance), ("LOAD_ATTR", name)]


def _instructions(code: CodeType) -> Iterator[_Instruction]:
    for each in dis.get_instructions(code):
        name, value, offset = each.opname, each.argval, each.offset
        if name.startswith(("LOAD_FAST", "LOAD_DEREF")):  # some load two at a time
            for variable in value if isinstance(value, tuple) else (value,):
                yield _Instruction(_LOAD, variable, 1, offset)
        elif name.startswith("STORE_FAST_"):  # a store, fused with the next load or store
            yield _Instruction("STORE_FAST", value[0], -1, offset)
            is_load = name.endswith("LOAD_FAST")
            yield _Instruction(_LOAD if is_load else name, value[1], 1 if is_load else -1, offset)
        elif name not in ("EXTENDED_ARG", "NOP"):
            effect = dis.stack_effect(each.opcode, each.arg, jump=True)
            yield _Instruction(_JUMP if each.opcode in dis.hasjump else name, value, effect, offset)


def _read_call(following: list[_Instruction], args: str) -> _Call | None:
    """Read the instructions after the load of a function, as far as its call with `*args`."""
    if following[0].name == "LOAD_ATTR":  # it reads an attribute of the function
        return None
    following = following[following[0].name == "PUSH_NULL" :]
    if following[0][:2] == (_LOAD, args) and following[1].name in _AFTER_POSITIONAL:
        # A string is the name of a keyword argument, and any other constant is an index.
        if following[1].name != "LOAD_CONST" or isinstance(following[1].value, str):
            return _Call(())
    # Simulate the stack above the function: a variable's name, or None for a computed value.
    stack: list[str | None] = []
    skip_to = 0
    for index, each in enumerate(following):
        if each.offset < skip_to:
            continue
        if each.name == "BUILD_LIST" and each.value == len(stack):
            if following[index + 1][:2] == (_LOAD, args):
                return _read_unpacking(tuple(stack), following[index + 2 :])
        size = len(stack) + each.stack_effect
        if each.name == _JUMP:  # either branch of an expression leaves the same number of values
            skip_to = each.value
            stack = [*stack, None][:size]
        elif size <= 0:  # the function was consumed, for example as an argument of another call
            return None
        elif each.name == _LOAD:
            stack.append(each.value)
        else:
            # Any other instruction leaves computed values on top.
            stack = [*stack[: size - 1], None, None, None][:size]
    return None


_AFTER_POSITIONAL = ("BUILD_MAP", "CALL_FUNCTION_EX", "PUSH_NULL", "LOAD_CONST")
"""What follows `*args` if it has all the positional arguments."""


def _read_unpacking(leading: tuple[str | None, ...], following: list[_Instruction]) -> _Call | None:
    """Read the rest of `*args` or `*args[n:]`."""
    if following[0].name == "LIST_EXTEND":
        return _Call(leading)
    # A slice `[n:]` compiles to at most four instructions, the first of which loads `n` or the slice.
    between = list(takewhile(lambda each: each.name != "LIST_EXTEND", following))
    start = between[0].value
    start = start.start if isinstance(start, slice) else start
    return _Call(leading, start) if type(start) is int and start >= 0 and len(between) < 5 else None


def _prepends_to(instructions: list[_Instruction], args: str, *, is_called: bool) -> bool:
    """Return whether the wrapper builds `(x, *args)` or `(x,) + args`, and passes that on.

    Such a tuple may also be a cache key, so it counts only if it is assigned to `args`, or, unless the
    function `is_called` with `*args`, to another variable that is later unpacked.
    """
    # The variables that are passed as `*name`. LOAD_CONST is left out, because it may start an index.
    unpacked = {
        each.value
        for each, following in pairwise(instructions)
        if each.name == _LOAD and following.name in _AFTER_POSITIONAL[:3] and not is_called
    }
    for index, each in enumerate(instructions):
        if each.name in ("BUILD_LIST", "BUILD_TUPLE") and each.value:
            loaded, operation, *rest = instructions[index + 1 : index + 5]
            stored = {it.value for it in rest if it.name.startswith("STORE")}
            is_joined = operation.name in ("BINARY_OP", "LIST_EXTEND")
            if loaded[:2] == (_LOAD, args) and is_joined and stored & {args, *unpacked}:
                return True
    return False
