"""The entry point of `python -m tests.sim.pipelines`."""

from tests.sim.pipelines.scenario import main

if __name__ == "__main__":
    main()
