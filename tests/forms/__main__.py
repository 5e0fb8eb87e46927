"""The entry point of `python -m tests.forms`. See the package's docstring."""

from tests.forms.comparing import main

if __name__ == "__main__":
    main()
