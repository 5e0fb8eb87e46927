"""Launch Chromium through Playwright, for tests and screenshots. Prefers the system's Chromium to
Playwright's.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, Playwright, sync_playwright

PATH_VARIABLE = "RESPLOCK_CHROMIUM"
"""The environment variable with the path of Chromium, if it is not on PATH."""
_NAMES = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable")

INSTALL_HINT = (
    "Chromium was not found: install it (`apt-get install chromium` on Debian), run "
    f"`.venv/bin/playwright install chromium`, or set {PATH_VARIABLE} to its path"
)

_OFFLINE_FLAGS = (
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
)
"""Flags that keep the browser from contacting any host other than localhost, for example to check for
updates.
"""
_START_TIMEOUT_MS = 90_000
"""The startup timeout, which allows for a busy machine."""


def find_chromium(playwright: Playwright) -> str | None:
    """Return the path of Chromium, or None if it is not installed."""
    named = os.environ.get(PATH_VARIABLE)
    found = named or next(filter(None, map(shutil.which, _NAMES)), None)
    if found is None and Path(playwright.chromium.executable_path).exists():
        found = playwright.chromium.executable_path
    return found


@contextmanager
def chromium() -> Iterator[Browser | None]:
    """Run headless Chromium. Yields None if it is not installed."""
    with sync_playwright() as playwright:
        program = find_chromium(playwright)
        if program is None:
            yield None
            return
        browser = playwright.chromium.launch(
            executable_path=program, args=_OFFLINE_FLAGS, timeout=_START_TIMEOUT_MS
        )
        try:
            yield browser
        finally:
            browser.close()
