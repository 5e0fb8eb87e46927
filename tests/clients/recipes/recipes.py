"""Extract the code blocks of docs/recipes.md and examples/recipes.md."""

import re
import shlex

from tests import ROOT

_PAGE = "".join((ROOT / folder / "recipes.md").read_text() for folder in ("docs", "examples"))
_BLOCK = re.compile(r"^```\w+\n((?:.*\n)*?)```$", re.MULTILINE)


def block(part: str) -> str:
    """Return the only block that contains `part`."""
    found = [text for text in _BLOCK.findall(_PAGE) if part in text]
    (only,) = found
    return only.strip()


def python_blocks(heading: str) -> str:
    """Return all Python code in the section with this heading."""
    section = _PAGE.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return "".join(re.findall(r"^```python\n(.*?)^```$", section, re.MULTILINE | re.DOTALL))


def cron_command(part: str) -> str:
    """Return a crontab's command as cron would run it, with the crontab's PATH and RESPLOCK_URL."""
    *settings, line = block(part).splitlines()
    command = line.split(maxsplit=5)[-1].replace(r"\%", "%")
    names = [setting.partition("=")[0] for setting in settings]
    given = " ".join(f'{name}="${name}"' for name in names)
    return f"env -u RESPLOCK_URL PATH=/usr/bin:/bin {given} sh -c {shlex.quote(command)}"


def quick(command: str) -> str:
    """Return the `resplock run` command with a short TTL, so that a dead host's lock expires soon."""
    made = re.sub(r" --ttl \S+", "", command)
    return made.replace("resplock run ", "resplock run --ttl 2 --grace 1 ")
