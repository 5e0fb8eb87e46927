"""Tools such as editors and documentation generators can inspect the public API."""

import inspect

import resplock
from resplock import testing


def test_public_signatures_can_be_inspected() -> None:
    """`inspect.signature` evaluates annotations, so none may use a name that only type checkers import."""
    public = [getattr(module, name) for module in (resplock, testing) for name in module.__all__]
    methods = [
        method
        for each in filter(inspect.isclass, public)
        for _, method in inspect.getmembers(each, inspect.isfunction)
    ]
    assert testing.Cluster.client in methods
    for function in (*filter(inspect.isfunction, public), *methods):
        inspect.signature(function)
