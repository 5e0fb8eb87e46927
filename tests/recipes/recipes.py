"""What docs/recipes.md shows: the blocks below each heading."""

from __future__ import annotations

import re
import shlex

from tests.e2e.pages import ROOT

_PAGE = (ROOT / "docs" / "recipes.md").read_text()
_BLOCK = re.compile(r"^```\w+\n((?:.*\n)*?)```$", re.MULTILINE)


def block(part: str) -> str:
    """Return the only block of the page that has `part` in it."""
    found = [text for text in _BLOCK.findall(_PAGE) if part in text]
    (only,) = found
    return only.strip()


def cron_command(part: str) -> str:
    """Return the command of a crontab, as cron runs it.

    Of PATH and RESPLOCK_URL it gets what the crontab sets.
    """
    *settings, line = block(part).splitlines()
    command = line.split(maxsplit=5)[-1].replace(r"\%", "%")
    names = [setting.partition("=")[0] for setting in settings]
    given = " ".join(f'{name}="${name}"' for name in names)
    return f"env -u RESPLOCK_URL PATH=/usr/bin:/bin {given} sh -c {shlex.quote(command)}"


def quick(command: str) -> str:
    """Return a command of `resplock run` whose lock is free soon after its host has died."""
    made = re.sub(r" --ttl \S+", "", command)
    return made.replace("resplock run ", "resplock run --ttl 2 --grace 1 ")
