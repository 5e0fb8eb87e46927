"""The entry point of `python -m tests.integration.differential`. See the package's docstring."""

from tests.integration.differential.comparing import main

if __name__ == "__main__":
    main()
