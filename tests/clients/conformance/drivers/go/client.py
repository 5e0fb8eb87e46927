"""sdk/go."""

from pathlib import Path

from tests.clients.conformance.clients import Client, Feature
from tests.clients.sdk import go_toolchain


def build(directory: Path, sdk: Path = go_toolchain.SDK) -> Client:
    driver = go_toolchain.build(Path(__file__).with_name("driver.go"), directory / "driver", sdk)
    return Client("go", [str(driver)], frozenset({Feature.EXTEND, Feature.MULTI_LOCK}))
