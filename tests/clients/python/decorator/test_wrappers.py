"""The key of `locked` above other decorators: the right key, or an error that names the remedy."""

import asyncio
import contextlib
import functools
import inspect
from typing import Any

import click
import pytest
import redis
from click.testing import CliRunner

import resplock
from resplock.client.decorator.keys import compile_key
from tests.framework.process import ServerProcess

KEY = "orders/{order_id}"
REMEDY = "pass it by keyword, apply locked below that decorator, or use a key function"


def ship(session: Any, order_id: Any, carrier: str = "post") -> None: ...


def wrap(make: Any, function: Any = ship) -> Any:
    return functools.wraps(function)(make(function))


def in_block(f: Any) -> Any:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        with contextlib.nullcontext() as session:
            print(f.__name__, *args)  # noqa: T201 (another call with the same arguments)
            return f(session, *args, **kwargs)

    return wrapper


def awaiting(f: Any) -> Any:
    async def wrapper(*args: Any, **kwargs: Any) -> Any:
        return await f(await asyncio.sleep(0), *args, **kwargs)

    return wrapper


def reassigning(f: Any) -> Any:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        args = (object(), *args)
        return f(*args, **kwargs)

    return wrapper


def concatenating(f: Any) -> Any:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        longer = (object(),) + args  # noqa: RUF005 (the form is under test)
        return f(*longer, **kwargs)

    return wrapper


def caching(f: Any) -> Any:
    cache: dict[Any, Any] = {}

    def wrapper(*args: Any) -> Any:
        key = (f, *args)
        return cache.setdefault(key, f(*args))

    return wrapper


def converting(f: Any) -> Any:
    def wrapper(*args: Any) -> Any:
        args = tuple(map(str, args))
        return f(*args)

    return wrapper


class Injector:
    def __init__(self, function: Any) -> None:
        self.function = function

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.function(object(), *args, **kwargs)


def passing(f: Any) -> Any:
    return lambda *args, **kwargs: f(*args, **kwargs)  # noqa: PLW0108 (the wrapper is under test)


def invoking(f: Any) -> Any:
    return lambda *args, **kwargs: invoke(f, 3, *args, **kwargs)


def invoke(function: Any, *args: Any, **kwargs: Any) -> None: ...


INJECTING = {
    "block": in_block,
    "await": awaiting,
    "class": Injector,
    "click": click.pass_context,
    "call": lambda f: lambda *args, **kwargs: f(dict(a=1).get("a"), *args, **kwargs),  # noqa: C408
    "condition": lambda f: lambda *a, **k: f(object() if k else None, *a, **k),
    "named": lambda f: lambda order_id, *a, **k: f(object(), order_id, *a, **k),
    "no-varargs": lambda f: lambda order_id, carrier="post": f(object(), order_id, carrier),
    "partial": lambda f: functools.partial(f, object()),
}

PRESERVING = {
    "plain": passing,
    "invoker": invoking,
    "cache": caching,
    "lru-cache": functools.lru_cache,
    "context": contextlib.contextmanager(lambda: (yield))(),
    "converting": converting,
    "named": lambda f: lambda session, key, *a, **k: f(session, int(key), *a, **k),
    "misnamed": lambda f: lambda order_id, *a: f(order_id, *a, carrier="air"),
    "sliced": lambda f: lambda *a, **k: f(a[0], *a[1:], **k),
    "keyword": lambda f: lambda *a, **k: f(*a, carrier="air", **k),
    "logging": lambda f: lambda *a, **k: invoke("%s", f, *a) or f(*a, **k),
    "nested": lambda f: lambda *a, **k: invoke(lambda: f(*a, **k)),
}


@pytest.mark.parametrize("kind", INJECTING)
def test_injected_first_argument_does_not_shift_key(kind: str) -> None:
    key_for = compile_key(KEY, wrap(INJECTING[kind]))
    keys = {key_for(42, "road"), key_for(42), key_for(42, carrier="air"), key_for(order_id=42)}
    assert keys == {"orders/42"}


@pytest.mark.parametrize("other", [passing, invoking])
def test_injection_is_found_in_stack_of_decorators(other: Any) -> None:
    for function in (wrap(other, wrap(in_block)), wrap(in_block, wrap(other))):
        assert compile_key(KEY, function)(42, "road") == "orders/42"


@pytest.mark.parametrize("kind", PRESERVING)
def test_wrapper_that_moves_no_argument_keeps_key(kind: str) -> None:
    key_for = compile_key(KEY, wrap(PRESERVING[kind]))
    assert {key_for(None, 42), key_for(None, 42, "air"), key_for(0, order_id=42)} == {"orders/42"}


def test_injected_keyword_and_consumed_arguments_keep_key() -> None:
    def function(order_id: int, session: Any) -> None: ...

    supplying = wrap(lambda f: lambda *a, tries=1, **k: f(*a, session=object(), **k), function)
    assert compile_key(KEY, supplying)(42, tries=3) == "orders/42"
    consuming = wrap(lambda f: lambda password, *a, **k: f(*a, **k))
    assert compile_key(KEY, consuming)("secret", None, 42) == "orders/42"


def test_argument_injected_after_self_does_not_shift_key() -> None:
    class Shop:
        id = 3

        @functools.partial(wrap, lambda f: lambda self, *a, **k: f(self, object(), *a, **k))
        def named(self, session: Any, order_id: int, carrier: str = "post") -> None: ...

        @functools.partial(wrap, lambda f: lambda *a, **k: f(a[0], object(), *a[1:], **k))
        def sliced(self, session: Any, order_id: int, carrier: str = "post") -> None: ...

        __call__ = named

    assert compile_key(KEY, Shop())(42, "air") == "orders/42"
    assert compile_key("{self.id}/{order_id}", Shop.named)(Shop(), 42, "air") == "3/42"
    assert compile_key(KEY, Shop().named)(42, "air") == "orders/42"
    assert compile_key(KEY, Shop.sliced)(Shop(), 42, "air") == "orders/42"


def test_declared_signature_is_used() -> None:
    function = wrap(invoking)
    function.__signature__ = inspect.signature(functools.partial(ship, None))
    assert compile_key(KEY, wrap(passing, function))(42, "road") == "orders/42"


@pytest.mark.parametrize(
    ("make", "args"),
    [
        (reassigning, (42, "road")),
        (concatenating, (42, "road")),
        (lambda f: lambda *a, **k: f(*a, **k) if k else f(object(), *a), (42, "road")),
        (invoking, (42,)),
    ],
)
def test_uncertain_position_is_rejected_and_keyword_works(make: Any, args: Any) -> None:
    key_for = compile_key(KEY, wrap(make))
    with pytest.raises(TypeError, match=REMEDY):
        key_for(*args)
    assert key_for(order_id=42) == "orders/42"


@pytest.mark.parametrize("key", ["{session.id}", "{order_id:{session}}"])
def test_key_from_injected_argument_is_rejected(key: str) -> None:
    with pytest.raises(TypeError, match=rf"\{{session\}}.*{REMEDY}"):
        compile_key(key, wrap(in_block))(42, "road")


@pytest.mark.e2e
@pytest.mark.parametrize(
    "inject", [click.pass_context, click.pass_obj, click.make_pass_decorator(dict, ensure=True)]
)
def test_click_command_locks_its_argument(server: ServerProcess, inject: Any) -> None:
    with redis.Redis(port=server.port) as client:

        @click.command()
        @click.argument("order_id")
        @resplock.locked(client, "click/{order_id}")
        @click.option("--carrier")
        @inject
        def command(state: Any, order_id: str, carrier: str) -> None:
            click.echo(resplock.current_lock().name)

        assert CliRunner().invoke(command, ["42", "--carrier=air"]).output == "click/42\n"
