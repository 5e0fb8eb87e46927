"""The Go SDK as a user gets it: installed from Git into an empty project, with the documented programs.

sdk/go/check runs its unit tests and linters.
"""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.framework.cluster import Cluster
from tests.framework.pages import ROOT
from tests.framework.process import environment
from tests.framework.waiting import eventually
from tests.recipes import postgres
from tests.recipes.hosts import Host, Site
from tests.sdk import go_toolchain

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]  # a first run downloads and compiles

README = go_toolchain.SDK / "README.md"
PAGE = ROOT / "docs" / "go.md"
PGX = "github.com/jackc/pgx/v5@v5.13.0"


def block(page: Path, containing: str) -> str:
    """Return the page's only code block with this text."""
    blocks = re.findall(r"^```\w+\n(.*?)^```$", page.read_text(), re.DOTALL | re.MULTILINE)
    (found,) = [each for each in blocks if containing in each]
    return found


class Project(NamedTuple):
    """A Go module outside the checkout."""

    directory: Path

    def run(self, script: str, **variables: str) -> str:
        done = subprocess.run(
            ["sh", "-ec", script],
            cwd=self.directory,
            env=environment(go_toolchain.variables() | variables),
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def write(self, name: str, source: str) -> None:
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(source)
        assert self.run(f"gofmt -d {name}") == ""

    def build(self, name: str, source: str) -> str:
        """Vet and compile a program, and return its path."""
        self.write(f"{name}/main.go", source)
        self.run(f"go vet ./{name}; go build -o {name}/program ./{name}")
        return str(self.directory / name / "program")


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Project:
    """A project that has the README's example, and has installed the SDK as the README describes."""
    origin, made = (Project(tmp_path_factory.mktemp(name)) for name in ("origin", "project"))
    # The checkout's own history would lack uncommitted changes.
    shutil.copytree(go_toolchain.SDK, origin.directory / "sdk" / "go")
    origin.run("git init; git add .; git -c user.name=test -c user.email=test@test commit -m SDK")
    made.run("go mod init app")
    made.write("main.go", block(README, "func main"))
    made.run(block(README, "git clone"), GIT_URL=origin.directory.as_uri())
    return made


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        made.start().wait_for_newest_level()
        yield made
    finally:
        made.discard()


@pytest.fixture
def site(cluster: Cluster, tmp_path: Path) -> Iterator[Site]:
    cluster.restore()
    made = Site(tmp_path, [f"redis://{node.host}:{node.port}" for node in cluster])
    yield made
    made.close()


@pytest.fixture
def database(site: Site) -> Iterator[None]:
    programs = postgres.install(site)
    with tempfile.TemporaryDirectory() as directory:  # a socket's path must be short
        Path(directory).chmod(0o755)
        server = postgres.Postgres(Path(directory) / "pg", programs)
        site.variables.update(server.variables)
        yield
        server.stop()


def output(site: Site, command: str) -> str:
    host = site.host(command)
    assert host.ends() == 0, host.printed()
    return host.printed().strip()


def test_readme_example_runs_without_dependencies(
    project: Project, site: Site, cluster: Cluster
) -> None:
    project.run("go build -o readme .")
    printed = output(site, str(project.directory / "readme"))
    assert re.fullmatch(r"holding orders/42 with fencing token [1-9]\d*", printed)
    assert cluster.leader().call("LOCK.GET", "orders/42") is None
    modules = project.run("go list -deps -f '{{with .Module}}{{.Path}}{{end}}' .")
    assert set(modules.split()) == {"app", "resplock"}


def test_documented_test_starts_its_own_server(project: Project) -> None:
    project.write("app/app_test.go", block(PAGE, "resplocktest.NewClient"))
    server = str(Path(sys.executable).with_name("resplock"))
    # The helper must not pass this invalid setting on to its server.
    printed = project.run("go test -count=1 -v ./app", RESPLOCK_BIN=server, RESPLOCK_PEER_PORT="x")
    assert "--- PASS: TestSecondJobIsRejected" in printed


@pytest.mark.usefixtures("database")
def test_fenced_write_is_rejected_after_higher_token(project: Project, site: Site) -> None:
    def query(sql: str) -> str:
        site.write("query.sql", sql)
        return output(site, "psql -Atq -v ON_ERROR_STOP=1 -f query.sql")

    project.run(f"go get {PGX}")
    program = project.build("withdraw", block(PAGE, "pgx.BeginFunc"))
    query(block(ROOT / "docs" / "recipes.md", "CREATE TABLE fences"))
    query("CREATE TABLE accounts AS SELECT 1 AS id, 100 AS balance")
    output(site, f"{program} && {program}")
    assert query("SELECT balance FROM accounts") == "80"

    query("SELECT fence('accounts', 1000000000)")  # as if a later holder had written
    stale = site.host(program)
    assert stale.ends() != 0
    assert "the lock accounts has a newer version" in stale.printed()
    assert query("SELECT balance FROM accounts") == "80"


def test_leadership_moves_on_break_and_shutdown(
    project: Project, site: Site, cluster: Cluster
) -> None:
    def token_of(host: Host, *, term: int) -> int:
        def tokens() -> list[str]:
            return re.findall(r"leading with token (\d+)\n", host.printed())[term - 1 :]

        return int(eventually(tokens, "the candidate leads", deadline_s=60)[0])

    program = project.build("election", block(PAGE, "scheduler/leader"))
    first = site.host(f"exec {program}")
    tokens = [token_of(first, term=1)]
    second = site.host(f"exec {program}")
    eventually(
        lambda: cluster.leader().call("LOCK.GET", "scheduler/leader")[b"waiter_count"],
        "the second candidate waits",
        deadline_s=60,
    )
    assert "leading" not in second.printed()

    cluster.leader().call("LOCK.BREAK", "scheduler/leader")
    tokens.append(token_of(second, term=1))
    eventually(lambda: re.search("stepping down: .*lock was lost", first.printed()), "the loss")
    second.tell(signal.SIGTERM)
    assert second.ends() == 0
    tokens.append(token_of(first, term=2))
    assert tokens == sorted(set(tokens))
