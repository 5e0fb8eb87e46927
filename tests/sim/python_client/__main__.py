"""The entry point of `python -m tests.sim.python_client`."""

from tests.sim.python_client.campaign import main

if __name__ == "__main__":
    main()
