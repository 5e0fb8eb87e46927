"""The entry point of `python -m tests.sim.joining`."""

from tests.sim.joining.scenario import main

if __name__ == "__main__":
    main()
