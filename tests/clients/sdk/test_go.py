"""The Go SDK as a user gets it: installed from Git into an existing project, with the documented programs.

sdk/go/check runs its unit tests and linters.
"""

import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests import ROOT
from tests.clients.recipes import postgres
from tests.clients.recipes.hosts import Host, Site
from tests.clients.sdk import go_toolchain
from tests.clients.sdk.readme import block
from tests.framework.cluster import Cluster
from tests.framework.process import environment
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]  # a first run downloads and compiles

README = go_toolchain.SDK / "README.md"
PAGE = ROOT / "docs" / "go.md"
PGX = "github.com/jackc/pgx/v5@v5.14.1"
COMMIT = "git add .; git -c user.name=test -c user.email=test@test commit -m test"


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
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)
        assert self.run(f"gofmt -d {name}") == ""

    def build(self, name: str, source: str) -> str:
        """Vet and compile a program, and return its path."""
        self.write(f"{name}/main.go", source)
        self.run(f"go vet ./{name}; go build -o {name}/program ./{name}")
        return str(self.directory / name / "program")


@pytest.fixture(scope="module")
def origin(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The URL of a repository with all our Go files, including changes that are not committed."""
    made = Project(tmp_path_factory.mktemp("origin"))
    patterns = "sdk/go '*.go' '*go.mod' '*go.sum'"
    Project(ROOT).run(
        f"git ls-files -co --exclude-standard {patterns} | tar -cT - | tar -xC {made.directory}"
    )
    assert list(made.directory.glob("sdk/go/*.go")), "no Go sources in sdk/go"
    made.run(f"git init; {COMMIT}")
    return made.directory.as_uri()


def existing_project(directory: Path) -> Project:
    """Make a project with a program and a test, for an older Go than the SDK needs."""
    directory.mkdir()
    made = Project(directory)
    made.write("main.go", "package main\n\nfunc main() {}\n")
    made.write(
        "main_test.go",
        'package main\n\nimport "testing"\n\nfunc TestMainReturns(*testing.T) { main() }\n',
    )
    made.run(f"go mod init app; go mod edit -go=1.22; git init; {COMMIT}")
    return made


def follow_readme(project: Project, origin: str) -> Project:
    project.run(block(README, "git clone"), GIT_URL=origin)
    project.write("cmd/lockdemo/main.go", block(README, "func main"))
    return project


def expect_only_sdk_was_added(project: Project) -> None:
    # Without a proxy, a stray dependency fails instead of being downloaded.
    project.run("go mod tidy; go vet ./...; go test ./...; go build ./...", GOPROXY="off")
    assert project.run("go list -m -f '{{.Path}}' all").split() == ["app", "resplock"]
    assert project.run("go list ./...").split() == ["app", "app/cmd/lockdemo"]


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory, origin: str) -> Project:
    return follow_readme(existing_project(tmp_path_factory.mktemp("project") / "app"), origin)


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
    urls = [f"redis://{node.host}:{node.port}" for node in cluster]
    made = Site(tmp_path, urls)
    made.variables["RESPLOCK_URL"] = "{},{}, {}".format(*urls)  # as the tools accept it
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


@pytest.mark.slow
def test_readme_works_in_existing_project_and_its_clones(
    origin: str, cluster: Cluster, tmp_path: Path
) -> None:
    project = follow_readme(existing_project(tmp_path / "app"), origin)
    leader = cluster.leader()
    commands = block(README, "go run").replace("127.0.0.1:7379", f"{leader.host}:{leader.port}")
    assert re.fullmatch(r"holding orders/42 with fencing token [1-9]\d*\n", project.run(commands))
    assert leader.call("LOCK.GET", "orders/42") is None
    expect_only_sdk_was_added(project)
    project.run(f"{COMMIT}; git clone . ../clone; cd ../clone; go mod vendor; go build ./...")


@pytest.mark.slow
def test_whole_repository_inside_project_adds_only_sdk(origin: str, tmp_path: Path) -> None:
    project = existing_project(tmp_path / "app")
    project.run(f"git -c protocol.file.allow=always submodule add {origin} third_party/resplock")
    project.run(
        "go mod edit -replace=resplock=./third_party/resplock/sdk/go; go get resplock@v0.0.0"
    )
    project.write("cmd/lockdemo/main.go", block(README, "func main"))
    expect_only_sdk_was_added(project)


def test_documented_test_starts_its_own_server(project: Project) -> None:
    project.write("app/app_test.go", block(PAGE, "resplocktest.NewClient"))
    server = str(Path(sys.executable).with_name("resplock"))
    # The helper must not pass this invalid setting on to its server.
    printed = project.run("go test -count=1 -v ./app", RESPLOCK_BIN=server, RESPLOCK_PEER_PORT="x")
    assert "--- PASS: TestSecondJobIsRejected" in printed


def test_documented_credentials_come_from_file(
    project: Project, site: Site, cluster: Cluster
) -> None:
    cluster.leader().call("ACL", "SETUSER", "shipping", "on", ">secret", "~shipping:*", "+@lock")
    program = project.build("login", block(PAGE, "PASSWORD_FILE"))
    for password, status in (("wrong", 1), ("secret", 0)):
        site.write("password", f"{password}\n")
        assert site.host(f"PASSWORD_FILE=password {program}").ends() == status


@pytest.mark.slow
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

    query("SELECT fence('accounts', 9007199254740991)")  # as if a later holder had written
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
