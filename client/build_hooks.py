"""Hatchling hooks that give the client package the version and commit ID of the enclosing repository.

The version ends in `+client`, so that pip can distinguish the client package from the full package.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

_REPOSITORY = Path(__file__).resolve().parent.parent


class Version(MetadataHookInterface):
    """A metadata hook that sets the version from resplock/__init__.py."""

    def update(self, metadata: dict[str, Any]) -> None:
        source = (_REPOSITORY / "resplock" / "__init__.py").read_text()
        found = re.search(r'^__version__ = "(.+)"$', source, re.MULTILINE)
        assert found is not None
        metadata["version"] = f"{found[1]}+client"


class Commit(BuildHookInterface):  # type: ignore[type-arg]
    """A build hook that adds resplock/build.txt, which contains the commit ID."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        sys.path.insert(0, str(_REPOSITORY / "scripts"))
        from build_hook import add_commit

        add_commit(_REPOSITORY, build_data)
