"""sdk/java."""

from pathlib import Path

from tests.clients.conformance.clients import Client
from tests.clients.sdk import java_toolchain
from tests.framework.origins import Maven

GSON = Maven(("com.google.code.gson:gson:2.15.0",))


def build(directory: Path) -> Client:
    java = java_toolchain.build(directory, Path(__file__).with_name("Driver.java"), libraries=GSON)
    return Client("java", [*java, f"-Djava.io.tmpdir={directory}", "Driver"])
