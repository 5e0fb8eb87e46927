"""The entry point of `python -m tests.simulation.sim`. See the package's docstring."""

import sys

from resplock import compiled

if __name__ == "__main__":
    if "--pure-python" not in sys.argv:
        # This precedes the imports. The compiled I/O layer would accept no simulated engine or clock.
        compiled.choose(exclude=("resplock.server.",))
    from tests.simulation.sim.campaign import main

    main()
