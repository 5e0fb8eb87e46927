"""Compile programs that use the Java SDK. Plain javac is several times faster than Maven."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests import ROOT
from tests.framework.fetching import CannotFetch, fetch
from tests.framework.origins import Maven

SDK = ROOT / "sdk" / "java"
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
"""JVM options that save CPU time in short programs."""
REQUIRED = pytest.mark.skipif(
    not all(map(shutil.which, ("javac", "mvn"))), reason="a JDK or Maven is not installed"
)


def build(directory: Path, *sources: Path, libraries: Maven | None = None) -> list[str]:
    """Compile the SDK and the sources, and return a `java` command that lacks only the class name.

    Raises CannotFetch.
    """
    if shutil.which("javac") is None:
        raise CannotFetch("a JDK is not installed")
    path = f"{directory}:{fetch(libraries).packages}/*" if libraries else str(directory)
    sdk = list((SDK / "src" / "main" / "java" / "resplock").rglob("*.java"))
    assert sdk, f"no Java sources in {SDK}"
    javac = ["javac", *(f"-J{each}" for each in QUICK_START), "--release=25", "-proc:none"]
    subprocess.run([*javac, "-d", directory, "-cp", path, *sdk, *sources], check=True)
    return ["java", *QUICK_START, "-ea:resplock...", "-cp", path]
