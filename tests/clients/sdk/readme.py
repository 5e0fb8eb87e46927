"""Read the code blocks of a README, so that tests run exactly what users are told to."""

import re
from pathlib import Path


def block(page: Path, containing: str) -> str:
    """Return the page's only code block with this text."""
    blocks = re.findall(r"^```\w+\n(.*?)^```$", page.read_text(), re.DOTALL | re.MULTILINE)
    (found,) = [each for each in blocks if containing in each]
    return found
