"""Import modules without the garbage collector's overhead."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def fast_imports() -> Iterator[None]:
    """Collect no garbage in this block, and hide all existing objects from later collections.

    Modules create many objects and almost no garbage, but Python scans them repeatedly as they load, and
    again at exit. Use this only during startup: garbage that exists at the end of the block is never freed.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if was_enabled:
            gc.enable()
