"""Combine the current source of an SDK with the tests of a release.

An exclusion or a patch that matches nothing is an error, so that the lists cannot go stale.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable
from functools import reduce
from pathlib import Path

from tests import ROOT
from tests.framework.releases import COMMITS, LEVELS, check_out

RELEASES = [release for release in COMMITS if LEVELS[release] >= LEVELS["0.6.0"]]
"""The releases that have SDKs."""


def combine(sdk: str, tests: str, release: str, directory: Path) -> Path:
    """Return a copy of the folder `sdk`, in which the files that match `tests` come from the release."""
    generated = shutil.ignore_patterns("node_modules", "dist", "build", "target")
    combined = shutil.copytree(ROOT / sdk, directory / "combined", ignore=generated)
    for path in combined.glob(tests):
        path.unlink()
    released = check_out(release, directory, sdk) / sdk
    paths = list(released.glob(tests))
    assert paths, f"{release} has no {sdk}/{tests}"
    for path in paths:
        shutil.copy(path, combined / path.relative_to(released))
    return combined


def replace_once(paths: Iterable[Path], pattern: str, replacement: str) -> None:
    """Replace the only match of a regex in these files with a literal text."""
    matches = 0
    for path in paths:
        text, count = re.subn(f"(?ms){pattern}", lambda _: replacement, path.read_text())
        path.write_text(text)
        matches += count
    assert matches == 1, f"{pattern} has {matches} matches"


def script_renewals_instead_of_checks(paths: Iterable[Path]) -> None:
    """Adapt the fake nodes of tests that expect LOCK.CHECK after a watch, where Go and Java now renew."""
    replacements = {
        'CHECK"': 'RENEW"',
        r'":1\r\n"': '""',
        r'":0\r\n"': r'"-NOTHELD it expired or was force-released\r\n"',
    }

    def adapt(line: re.Match[str]) -> str:
        return reduce(lambda text, pair: text.replace(*pair), replacements.items(), line[0])

    for path in paths:
        path.write_text(re.sub(r'(?m)^.*"(LOCK\.)?CHECK".*$', adapt, path.read_text()))
