"""The fixture that builds the selected clients."""

import os
from pathlib import Path

import pytest

from tests.clients.conformance.clients import NAMES, SELECTED, Client, build
from tests.framework.fetching import CannotFetch


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Client | CannotFetch]:
    """Each selected client, or the reason why it is not available."""
    found: dict[str, Client | CannotFetch] = {}
    for name in SELECTED:
        if name in NAMES:
            try:
                found[name] = build(name, tmp_path_factory.mktemp(name))
            except CannotFetch as error:
                found[name] = error
        elif os.path.isfile(name) and os.access(name, os.X_OK):
            found[name] = Client(Path(name).name, [str(Path(name).absolute())])
        else:
            expected = f"one of {', '.join(NAMES)}, or the path of an executable"
            pytest.exit(f"CONFORMANCE_CLIENTS: {name!r} is not {expected}", returncode=2)
    return found
