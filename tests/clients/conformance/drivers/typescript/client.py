"""The TypeScript SDK, installed from its npm package."""

import shutil
from pathlib import Path

from tests.clients.conformance.clients import Client, Feature
from tests.clients.sdk import npm_project


def build(directory: Path, sdk: Path = npm_project.SDK) -> Client:
    npm_project.create(directory, sdk=sdk)
    driver = shutil.copy(Path(__file__).with_name("driver.mjs"), directory)
    return Client(
        "typescript",
        [npm_project.node(), "--expose-gc", str(driver)],
        frozenset({Feature.EXTEND, Feature.MULTI_LOCK}),
    )
