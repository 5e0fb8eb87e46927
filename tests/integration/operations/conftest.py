"""The browser of the console's tests."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.framework.browser import INSTALL_HINT, chromium
from tests.framework.waiting import DEADLINE_S

expect.set_options(timeout=DEADLINE_S * 1000)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """A browser that the tests share, because it is slow to start."""
    with chromium() as started:
        if started is None:
            pytest.skip(INSTALL_HINT)
        yield started


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A page with its own cookies. An error in its scripts fails the test."""
    with browser.new_context(timezone_id="Asia/Kolkata", ignore_https_errors=True) as context:
        opened = context.new_page()
        errors: list[str] = []
        opened.on("pageerror", lambda error: errors.append(str(error)))
        yield opened
    assert errors == []
