"""The code blocks of docs/migrating.md."""

from __future__ import annotations

import re

from tests import ROOT


def blocks(heading: str, language: str = "sh") -> list[str]:
    """Return the blocks between this heading and the next one."""
    text = (ROOT / "docs" / "migrating.md").read_text()
    section = text.split(f"# {heading}\n")[1].partition("\n##")[0]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
