"""Hatchling hooks that give the client package the version and commit ID of the enclosing repository.

The version ends in `+client`, so that pip can distinguish the client package from the full package.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

_REPOSITORY = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(_REPOSITORY / "scripts"))

import build_hook  # noqa: E402 (needs the path above)


class Version(MetadataHookInterface):
    """A metadata hook that sets the version from resplock/__init__.py."""

    def update(self, metadata: dict[str, Any]) -> None:
        source = (_REPOSITORY / "resplock" / "__init__.py").read_text()
        found = re.search(r'^__version__ = "(.+)"$', source, re.MULTILINE)
        assert found is not None
        metadata["version"] = f"{found[1]}+client"


class Commit(build_hook.BuildHook):
    """A build hook that adds resplock/build.txt, which contains the commit ID."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self.add_commit(build_data)
