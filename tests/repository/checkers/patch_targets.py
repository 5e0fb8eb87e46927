"""Apply patches, and report those whose target has moved or changed its parameters.

    python -m tests.repository.checkers.patch_targets MODULE:FUNCTION...

Assigning to a name that no longer exists raises no error, so such a mutant would leave the code correct.
This runs in its own process, because it can undo only the changes to attributes of modules and classes.
"""

import inspect
import pkgutil
import sys
from annotationlib import Format
from collections.abc import Callable, Iterator

_PATCHED_PACKAGES = ("resplock", "redis")


def _namespaces() -> dict[object, dict[str, object]]:
    """Return a copy of the attributes of each loaded module of the patched packages, and of their classes."""
    modules = [it for name, it in sys.modules.items() if name.split(".")[0] in _PATCHED_PACKAGES]
    classes = [it for module in modules for it in vars(module).values() if isinstance(it, type)]
    return {owner: dict(vars(owner)) for owner in (*modules, *classes)}


def _accepts_arguments(replacement: object, original: object) -> bool:
    """Return whether a function can be called with exactly the arguments that the original requires."""
    if not (inspect.isfunction(replacement) and inspect.isfunction(original)):
        return True
    parameters = inspect.signature(original, annotation_format=Format.STRING).parameters.values()
    required = [each for each in parameters if each.default is each.empty]
    positional = [each for each in required if each.kind <= each.POSITIONAL_OR_KEYWORD]
    keywords = {each.name: each for each in required if each.kind is each.KEYWORD_ONLY}
    try:
        inspect.signature(replacement, annotation_format=Format.STRING).bind(
            *positional, **keywords
        )
    except TypeError:
        return False
    return True


def problems(patch: Callable[[], None]) -> Iterator[str]:
    """Apply a patch, yield what is wrong with its targets, and undo it."""
    before = _namespaces()
    patch()
    for owner, old in before.items():
        for name, new in list(vars(owner).items()):
            if name in old and old[name] is new:
                continue
            if name in old:
                setattr(owner, name, old[name])
            else:
                delattr(owner, name)
            if not hasattr(owner, name):
                yield f"{owner.__name__}.{name} does not exist"
            elif not _accepts_arguments(new, inspect.getattr_static(owner, name)):
                yield f"{owner.__name__}.{name} has other parameters than its replacement"


if __name__ == "__main__":
    names, sys.argv[1:] = sys.argv[1:], ["--node-id=n3"]  # some mutants patch only that node
    found = [
        f"{name}: {problem}" for name in names for problem in problems(pkgutil.resolve_name(name))
    ]
    sys.exit("\n".join(found) or None)
