"""The code blocks of docs/migrating.md, and of the pages that continue it."""

import re

from tests import ROOT

_PAGES = (
    ROOT / "docs" / "migrating.md",
    ROOT / "examples" / "both-locks.md",
    ROOT / "docs" / "cutover.md",
)


def blocks(heading: str, language: str = "sh") -> list[str]:
    """Return the blocks between this heading and the next one."""
    text = "".join(page.read_text() for page in _PAGES)
    section = text.split(f"# {heading}\n")[1].partition("\n##")[0]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
