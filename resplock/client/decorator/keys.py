"""Compute the key of a `locked` call from its arguments.

Invariant: a template produces exactly the text of `str.format`, or an error. Keys are never normalized:
during a rolling upgrade, old and new processes would lock different keys and both run the function.
"""

from __future__ import annotations

import inspect
import re
import string
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from resplock.client.decorator import key_stability


def compile_key(key: str | Callable[..., Any], function: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that computes the key from the arguments of a call to `function`.

    Raises ValueError if a template names a parameter that `function` cannot receive. The returned function
    raises TypeError if the key would differ between processes.
    """
    return _checked(key) if callable(key) else _compile_template(key, function)


def _checked(key_function: Callable[..., Any]) -> Callable[..., Any]:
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
    signature, instance = _signature(function)
    parameters = signature.parameters
    extra = next((name for name, each in parameters.items() if each.kind is each.VAR_KEYWORD), None)
    for _, field, _, _ in _FORMATTER.parse(template):
        if field is None:
            continue
        name = re.split(r"[.\[]", field)[0]
        if name not in parameters and not (extra and name.isidentifier()):
            raise ValueError(
                f"{{{field}}} in the key {template!r} is not a parameter of the function; "
                f"it has: {', '.join(parameters) or 'none'}"
            )

    def key_for(*args: Any, **kwargs: Any) -> str:
        bound = signature.bind(*instance, *args, **kwargs)
        bound.apply_defaults()
        arguments = {**bound.arguments[extra], **bound.arguments} if extra else bound.arguments
        return _FORMATTER.vformat(template, (), arguments)

    return key_for


def _signature(function: Callable[..., Any]) -> tuple[inspect.Signature, tuple[Any, ...]]:
    """Return the function's signature, and the leading arguments that it lists but callers do not pass."""
    inner: Any = inspect.unwrap(function, stop=_is_disguised_method)
    instance = (inner.func.__self__,) if _is_disguised_method(inner) else ()
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        # The default format evaluates annotations, which may name a class that is not defined yet.
        return inspect.signature(function, annotation_format=Format.FORWARDREF), instance
    return inspect.signature(function), instance


def _is_disguised_method(function: Any) -> bool:
    """Return whether this is a bound method with the signature of the unbound one, including `self`.

    Django's `method_decorator` passes `wraps(method)(partial(bound_method))` to a decorator.
    """
    return (
        isinstance(function, partial)
        and inspect.ismethod(function.func)
        and not function.args
        and getattr(function, "__wrapped__", None) is function.func.__func__
    )


class _Field(NamedTuple):
    """A replacement field on its way through `string.Formatter`, whose later steps do not get its name."""

    name: str
    value: Any
    conversion: str | None = None


class _KeyFormatter(string.Formatter):
    """Formats like `str.format`, but rejects a field whose text would differ between processes."""

    def get_value(self, key: int | str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        if key not in kwargs:
            raise ValueError(
                f"{{{key}}} in the lock's key is not an argument of this call; "
                f"it has: {', '.join(kwargs) or 'none'}"
            )
        return super().get_value(key, args, kwargs)

    def get_field(self, field_name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        value, used = super().get_field(field_name, args, kwargs)
        path, _, attribute = field_name.rpartition(".")
        if attribute == "name" and path:
            if key_stability.is_unnamed_flag(super().get_field(path, args, kwargs)[0]):
                raise _unstable(field_name, key_stability.UNNAMED_FLAG)
        return _Field(field_name, value), used

    def convert_field(self, value: _Field, conversion: str | None) -> _Field:
        return value._replace(conversion=conversion)

    def format_field(self, value: _Field, format_spec: str) -> str:
        converted = super().convert_field(value.value, value.conversion)
        text = format(converted, format_spec)
        # Check a conversion's whole text: a precision could cut an address short, and `!a` adds escapes.
        shown = converted if value.conversion else text
        if value.conversion == "a":
            shown = repr(value.value)
        if problem := key_stability.find_problem(value.value, value.conversion, shown):
            raise _unstable(value.name, problem)
        return text


def _unstable(field_name: str, problem: str) -> TypeError:
    return TypeError(f"{{{field_name}}} in the lock's key has no stable text: {problem}")


_FORMATTER = _KeyFormatter()
