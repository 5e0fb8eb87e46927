"""The entry point of `python -m tests.campaigns.safety`. See the package's docstring."""

import sys

from tests.campaigns.safety.campaign import main

if __name__ == "__main__":
    sys.exit(main())
