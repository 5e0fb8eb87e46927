"""Compute the key of a `locked` call from its arguments.

Invariant: a template produces exactly the text of `str.format`, or an error. Keys are never normalized:
during a rolling upgrade, old and new processes would lock different keys and both run the function.

A route is one way in which the decorators below `locked` may pass the arguments on to the function; see
`wrappers`.
"""

import re
import string
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, override

from resplock.client.decorator import key_stability, wrappers
from resplock.client.decorator.wrappers import UNKNOWN


def compile_key(key: str | Callable[..., Any], function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that computes the key from the arguments of a call to `function`.

    Raises ValueError if a template names a parameter that `function` cannot receive. The returned function
    raises TypeError if the key would differ between processes, or depends on an argument that is unknown.
    """
    return _checked(key) if callable(key) else _compile_template(key, function)


def _checked(key_function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a key function, to reject a result that is None or contains an argument's memory address."""

    def key_for(*args: Any, **kwargs: Any) -> Any:
        key = key_function(*args, **kwargs)
        if key is None:
            raise TypeError("the key function returned None")
        if key_stability.contains_address_of(repr(key), (*args, *kwargs.values())):
            raise TypeError(
                f"the key function returned {key!r}, which contains the memory address of an argument and "
                "would differ between processes; build the key from a stable attribute, such as an ID"
            )
        return key

    return key_for


def _compile_template(template: str, function: Callable[..., Any]) -> Callable[..., str]:
    parameters = wrappers.signature(function).parameters
    has_extra = any(each.kind is each.VAR_KEYWORD for each in parameters.values())
    names = []
    for field in _fields(template):
        # The parameter is the part before any attribute or index, as in `{order.id}` or `{ids[0]}`.
        names.append(name := re.split(r"[.\[]", field)[0])
        if name not in parameters and not (has_extra and name.isidentifier()):
            raise ValueError(
                f"{{{field}}} in the key {template!r} is not a parameter of the function; "
                f"it has: {', '.join(parameters) or 'none'}"
            )
    routes = wrappers.Routes(function)

    def key_for(*args: Any, **kwargs: Any) -> str:
        keys = set()
        for arguments in _bind(routes, args, kwargs):
            for name in names:
                if _is_unknown(arguments.get(name)):
                    raise _undetermined(f"{{{name}}} in the lock's key")
            keys.add(_FORMATTER.vformat(template, (), arguments))
        if len(keys) > 1:  # the routes disagree
            raise _undetermined(f"the key {template!r}")
        return keys.pop()

    return key_for


def _fields(template: str) -> Iterator[str]:
    """Yield a template's replacement fields, including those nested in a format specification."""
    for _, field, format_spec, _ in _FORMATTER.parse(template):
        if field is not None:
            yield field
            yield from _fields(format_spec or "")


def _bind(
    routes: wrappers.Routes, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> list[dict[str, Any]]:
    """Return the function's arguments by name, for each route that fits its signature."""
    found, unbound = [], {}
    for given in routes.follow(args, kwargs):
        try:
            found.append({**_bind_route(routes, given), **given.named})
        except TypeError:
            if not routes.is_wrapped:
                raise
            unbound = {**given.kwargs, **given.named}
    # If no route fits, a decorator changes the arguments, and only those with a name are certain.
    return found or [{**dict.fromkeys(routes.signature.parameters, UNKNOWN), **unbound}]


def _bind_route(routes: wrappers.Routes, given: wrappers.Arguments) -> dict[str, Any]:
    """Return one route's arguments by name, with UNKNOWN for missing ones. Raises TypeError."""
    signature, kwargs = routes.signature, given.kwargs
    parameters = signature.parameters
    extra = next((name for name, each in parameters.items() if each.kind is each.VAR_KEYWORD), None)
    if routes.is_wrapped and extra is None:  # a decorator may take keyword arguments of its own
        kwargs = {name: value for name, value in kwargs.items() if name in parameters}
    # A decorator may supply the missing arguments. If it was not understood, they may be the first ones.
    may_be_partial = routes.is_wrapped and not (routes.is_guess and given.args)
    bound = (signature.bind_partial if may_be_partial else signature.bind)(*given.args, **kwargs)
    bound.apply_defaults()
    arguments = {**dict.fromkeys(parameters, UNKNOWN), **bound.arguments}
    # A template may name the entries of `**kwargs` directly.
    return {**arguments[extra], **arguments} if extra else arguments


def _is_unknown(value: Any) -> bool:
    return value is UNKNOWN or (type(value) is tuple and any(each is UNKNOWN for each in value))


def _undetermined(subject: str) -> TypeError:
    return TypeError(
        f"cannot determine {subject}: the argument is missing, or a decorator below locked supplies or "
        "moves it; pass it by keyword, apply locked below that decorator, or use a key function"
    )


class _Field(NamedTuple):
    """A replacement field on its way through `string.Formatter`, whose later steps do not get its name."""

    name: str
    value: Any
    conversion: str | None = None


class _KeyFormatter(string.Formatter):
    """Formats like `str.format`, but rejects a field whose text would differ between processes."""

    @override
    def get_value(self, key: int | str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        if key not in kwargs:
            raise ValueError(
                f"{{{key}}} in the lock's key is not an argument of this call; "
                f"it has: {', '.join(kwargs) or 'none'}"
            )
        return super().get_value(key, args, kwargs)

    @override
    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        value, used = super().get_field(field_name, args, kwargs)
        return _Field(field_name, value), used

    @override
    def convert_field(self, value: _Field, conversion: str | None) -> _Field:
        """Postpone the conversion to `format_field`, which needs the original value."""
        return value._replace(conversion=conversion)

    @override
    def format_field(self, value: _Field, format_spec: str) -> str:
        converted = super().convert_field(value.value, value.conversion)
        text = format(converted, format_spec)
        # Check a conversion's whole text: a precision could cut an address short, and `!a` adds escapes.
        shown = converted if value.conversion else text
        if value.conversion == "a":
            shown = repr(value.value)
        if problem := key_stability.find_problem(value.value, shown):
            raise TypeError(f"{{{value.name}}} in the lock's key has no stable text: {problem}")
        return text


_FORMATTER = _KeyFormatter()
