"""Register mutants, and run servers that have one. A mutant is a function that patches a bug into the code.

Each suite has a `Registry` of the mutants that its checks must detect. A mutant that runs in the test's own
process takes a `pytest.MonkeyPatch`, so that it can be undone. One that runs in a child takes no argument.
"""

import pkgutil
import sys
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from tests import ROOT


class Registry(dict[str, SimpleNamespace]):
    """Mutants by name. Each has its function as `patch`, and whatever details its suite needs."""

    def __init__(self, **defaults: Any) -> None:
        self._defaults = defaults

    def add(self, patch: Callable[..., None], **details: Any) -> Callable[..., None]:
        """Register a mutant. Use it as a decorator, with `functools.partial` for the details."""
        assert patch.__name__ not in self, f"two mutants are named {patch.__name__}"
        self[patch.__name__] = SimpleNamespace(patch=patch, **self._defaults | details)
        return patch


def with_patches(*patches: Callable[[], None]) -> tuple[str, ...]:
    """Return a command prefix for `ServerProcess` that runs the pure-Python build with these patches.

    Without patches the prefix is empty, so the server runs the build that a user would get.
    """
    names = [f"{each.__module__}:{each.__name__}" for each in patches]
    code = f"import sys; sys.path.insert(0, {str(ROOT)!r}); from {__name__} import serve; serve({names})"
    return (sys.executable, "-c", code) if patches else ()


def serve(patches: list[str]) -> None:
    """Apply the patches, and run the `python -m resplock` command line that follows the prefix."""
    from resplock.cli import main

    for name in patches:
        pkgutil.resolve_name(name)()
    sys.argv = ["resplock", *sys.argv[4:]]
    main()
