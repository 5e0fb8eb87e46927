"""The entry point of `python -m tests.simulation.explore`. See the package's docstring."""

import sys

from resplock import compiled

if __name__ == "__main__":
    if "--pure-python" not in sys.argv:
        compiled.choose()  # before the first import of a module that may be compiled
    from tests.simulation.explore.campaign import main

    sys.exit(main())
