"""Choose between importing the compiled (mypyc) build and the pure-Python build.

In a Git checkout, `scripts/compile_modules.py` compiles the hot-path modules. They are linked to each other,
so a process must import all of them or none. The choice is made when the package is imported: if any source
file is newer than the compiled build, the pure-Python build is used. Packages built for a specific Python
version include their compiled build.

Invariant: a process never mixes two compilations, or imports from an unfinished one. Each compilation has its
own directory, and the file `current` names the latest finished one.
"""

import os
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import (
    EXTENSION_SUFFIXES,
    ModuleSpec,
)
from importlib.util import spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr as mypyc_attr
else:

    def mypyc_attr(**_: object) -> object:
        """Stand in for the class decorator that only mypyc reads, so that its package is not a dependency."""
        return lambda cls: cls


_PACKAGE = Path(__file__).parent
MADE = _PACKAGE.parent / "build" / "machine-code"
"""The directory that holds one subdirectory per compilation."""
CURRENT = MADE / "current"
"""The file that names the latest finished compilation. Its mtime is the start of that compilation, so any
source file edited since is newer.
"""


PACKAGED_BUILD = _PACKAGE / "machine_code"
"""The directory of the compiled build in an installed package."""


def is_current() -> bool:
    """Return whether the checkout has a compiled build that is newer than all source files."""
    try:
        compiled_at = CURRENT.stat().st_mtime
    except OSError:
        return False
    return compiled_at > max(os.stat(source).st_mtime for source in _find_files(_PACKAGE, ".py"))


def _find_files(directory: Path | str, suffix: str) -> Iterator[str]:
    """Yield the paths in a tree that end in `suffix`. Every command waits for this, and `rglob` is slower."""
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.name.endswith(suffix):
                yield entry.path
            elif entry.name != "__pycache__" and entry.is_dir(follow_symlinks=False):
                yield from _find_files(entry.path, suffix)


def choose(exclude: tuple[str, ...] = ()) -> None:
    """Use the compiled build for later imports if it is up to date, and otherwise pure Python.

    exclude: name prefixes of modules that stay pure Python. No compiled module may import them.
    """
    use_pure_python()
    if is_current():
        sys.meta_path.insert(0, CompiledFinder(MADE / CURRENT.read_text(), exclude))
    elif PACKAGED_BUILD.is_dir():
        sys.meta_path.insert(0, CompiledFinder(PACKAGED_BUILD, exclude))


def is_in_use() -> bool:
    """Return whether this process uses the compiled build."""
    return any(isinstance(each, CompiledFinder) and each.has_modules for each in sys.meta_path)


def use_pure_python() -> None:
    """Use the pure-Python build for later imports.

    Tests need this because compiled methods cannot be monkeypatched.
    """
    sys.meta_path[:] = [each for each in sys.meta_path if not isinstance(each, CompiledFinder)]


class CompiledFinder:
    """An import finder for the extension modules of one compilation.

    It does not inherit from `MetaPathFinder`, because `importlib.abc` is a slow import.
    """

    def __init__(self, directory: Path, exclude: tuple[str, ...] = ()) -> None:
        self._exclude = exclude
        suffix = EXTENSION_SUFFIXES[0]  # specific to this Python version
        files = _find_files(directory, suffix) if directory.is_dir() else ()
        self._files = {
            file.removeprefix(f"{directory}{os.sep}")
            .removesuffix(suffix)
            .replace(os.sep, "."): file
            for file in files
        }

    @property
    def has_modules(self) -> bool:
        """Whether the compilation has modules for this Python version."""
        return bool(self._files)

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        file = None if fullname.startswith(self._exclude) else self._files.get(fullname)
        return None if file is None else spec_from_file_location(fullname, file)
