"""The entry point of `python -m tests.differential`. See the package's docstring."""

from tests.differential.comparing import main

if __name__ == "__main__":
    main()
