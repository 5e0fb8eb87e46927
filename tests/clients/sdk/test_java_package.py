"""The Java SDK's jar, in projects outside the checkout."""

import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from resplock import __version__
from tests import ROOT
from tests.clients.sdk.java_toolchain import QUICK_START, REQUIRED, SDK
from tests.clients.sdk.readme import block
from tests.framework.process import environment
from tests.framework.waiting import eventually

PAGE = ROOT / "docs" / "java.md"
POM = (SDK / "pom.xml").read_text()
CRASHING_APPLICATION = """
package app;
public class Main {
  public static void main(String[] arguments) throws Exception {
    System.out.println(resplock.testing.TestServer.start().newClient().acquire("k").fencingToken());
    ProcessHandle.current().children().forEach(server -> System.out.println(server.pid()));
    Runtime.getRuntime().halt(0);
  }
}
"""


def run(script: str, directory: Path) -> str:
    variables = {
        "JAVA_TOOL_OPTIONS": " ".join([*QUICK_START, f"-Djava.io.tmpdir={directory}"]),
        "RESPLOCK_BIN": str(Path(sys.executable).with_name("resplock")),
        "RESPLOCK_PEER_PORT": "invalid",  # TestServer must not pass this on
    }
    done = subprocess.run(
        ["sh", "-ec", script],
        cwd=directory,
        env=environment(variables),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def is_running(pid: int) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())  # a zombie has none
    except OSError:
        return False


def test_sdk_has_the_version_of_the_server() -> None:
    for text in (POM, block(PAGE, "<dependency>")):
        assert re.findall("<version>(.*)</version>", text)[0] == __version__


@REQUIRED
@pytest.mark.slow
@pytest.mark.e2e
@pytest.mark.timeout(900)
def test_packaged_jar_is_module_whose_test_server_exits_with_jvm(tmp_path: Path) -> None:
    run(f"{ROOT}/scripts/make-jar dist", tmp_path)
    stem = tmp_path / "dist" / f"resplock-{__version__}"
    for suffix, file in (("", "LICENSE"), ("-javadoc", "HeldLock.html"), ("-sources", "Hold.java")):
        with zipfile.ZipFile(f"{stem}{suffix}.jar") as jar:
            assert file in {Path(name).name for name in jar.namelist()}
    (tmp_path / "module-info.java").write_text("module app { requires resplock; }")
    (tmp_path / "Main.java").write_text(CRASHING_APPLICATION)
    script = f"javac -p {stem}.jar -d out *.java; java -p {stem}.jar:out -m app/app.Main"
    token, server = map(int, run(script, tmp_path).split())
    assert token > 0
    eventually(lambda: not is_running(server), "the server exits")


@REQUIRED
@pytest.mark.slow
@pytest.mark.e2e
@pytest.mark.timeout(900)
def test_documented_test_passes_in_maven_project(tmp_path: Path) -> None:
    shutil.copytree(SDK, tmp_path / "sdk" / "java", ignore=shutil.ignore_patterns("target"))
    run(block(PAGE, "mvn "), tmp_path)
    tests = tmp_path / "app" / "src" / "test" / "java"
    tests.mkdir(parents=True)
    (tests / "JobTest.java").write_text(block(PAGE, "class JobTest"))
    # The SDK's POM supplies the versions of JUnit and the plugins.
    pom = POM.replace(">resplock<", ">app<")
    pom = pom.replace("<dependencies>", f"<dependencies>{block(PAGE, '<dependency>')}")
    (tmp_path / "app" / "pom.xml").write_text(pom)
    assert "Tests run: 1, Failures: 0, Errors: 0" in run("mvn -B -f app test", tmp_path)
