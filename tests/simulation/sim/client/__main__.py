"""The entry point of `python -m tests.simulation.sim.client`."""

from tests.simulation.sim.client.campaign import main

if __name__ == "__main__":
    main()
