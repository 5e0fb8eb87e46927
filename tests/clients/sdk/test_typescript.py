"""Pack the TypeScript SDK, install it outside the checkout, and run its documented examples."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests import ROOT
from tests.clients.recipes import postgres
from tests.clients.recipes.hosts import Host, Site
from tests.clients.recipes.recipes import block
from tests.clients.sdk import npm_project, readme
from tests.clients.sdk.npm_project import SDK, node
from tests.framework.process import ServerProcess, environment
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

DEADLINE_S = 120
EXAMPLES = {
    name: source
    for source, name in re.findall(
        r"^```ts\n(// (\S+)\n.*?)^```$",
        (ROOT / "docs/typescript.md").read_text(),
        re.MULTILINE | re.DOTALL,
    )
}
COMMONJS_CONSUMER = """
import { Client, type Lock } from "resplock";

async function main(): Promise<void> {
  await using client = new Client(process.env.RESPLOCK_URL?.split(",")[0] ?? "");
  await using lock = await client.tryAcquire("commonjs");
  // @ts-expect-error: the result may be null
  const checked: Lock = lock;
  // @ts-expect-error: the token is a number
  const token: string = checked.token;
  console.log(typeof token);
}
void main();
"""
EXISTING_PROJECT = {
    "package.json": {
        "private": True,
        "scripts": {"build": "tsc"},
        "devDependencies": {"typescript": "5.4.5", "@types/node": "20.19.43"},
    },
    # What `tsc --init` writes in TypeScript 5.4. With `commonjs`, it ignores the `exports` of a package.
    "tsconfig.json": {
        "compilerOptions": {
            "strict": True,
            "module": "commonjs",
            "target": "es2016",
            "outDir": "dist",
        }
    },
    "src/index.ts": """
        import { Client } from "resplock";
        import { startServer } from "resplock/testing";
        console.log(typeof Client, typeof startServer);
    """,
}
STRICT = {
    "strict": True,
    "exactOptionalPropertyTypes": True,
    "module": "nodenext",
    "target": "es2025",
    "lib": ["es2025"],
    "types": ["node"],
}


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A project with the SDK, in which the TypeScript examples have been type-checked and compiled."""
    directory = tmp_path_factory.mktemp("application")
    assert ROOT not in directory.parents
    tools = map(npm_project.pinned, ("typescript", "@types/node"))
    npm_project.create(directory, *tools, "pg@8.23.1", "@types/pg@8.23.1")
    for name, source in {**EXAMPLES, "consumer.cts": COMMONJS_CONSUMER}.items():
        (directory / name).write_text(source)
    (directory / "tsconfig.json").write_text(json.dumps({"compilerOptions": STRICT}))
    npm_project.npm(directory, "exec", "--no", "tsc")
    return directory


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    started = ServerProcess(tmp_path_factory.mktemp("server")).start()
    yield started
    started.kill9()


@pytest.fixture
def site(server: ServerProcess, tmp_path: Path) -> Iterator[Site]:
    url = f"redis://127.0.0.1:{server.port}"
    made = Site(tmp_path, [url])
    made.variables["RESPLOCK_URL"] = f"{url},{url}, {url} {url}"  # every separator of the tools
    made.variables["PATH"] = f"{npm_project.node_directory()}:{made.variables['PATH']}"
    yield made
    made.close()


def run(site: Site, program: Path) -> str:
    host = site.host(f"node {program}")
    assert host.ends() == 0, host.printed()
    return host.printed()


def readme_example() -> str:
    return readme.block(SDK / "README.md", "withLock")


@pytest.mark.slow
def test_readme_works_in_existing_project_and_its_clones(site: Site, tmp_path: Path) -> None:
    def shell(directory: Path, script: str) -> str:
        variables = environment(site.variables)
        done = subprocess.run(
            ["sh", "-ec", script], cwd=directory, env=variables, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    checkout, project, clone = (tmp_path / name for name in ("resplock", "app", "clone"))
    npm_project.copy_sdk(checkout / "sdk" / "typescript")
    (project / "src").mkdir(parents=True)
    for name, content in EXISTING_PROJECT.items():
        (project / name).write_text(content if isinstance(content, str) else json.dumps(content))
    site.variables.update(npm_project.QUIET, npm_config_prefer_offline="true")
    install = readme.block(SDK / "README.md", "npm pack")
    assert install in (ROOT / "docs/typescript.md").read_text()
    shell(project, install.replace("/path/to/resplock", str(checkout)))
    (project / "example.mjs").write_text(readme_example())

    # Another machine has only the project's own files.
    shutil.rmtree(checkout)
    shutil.copytree(project, clone, ignore=shutil.ignore_patterns("node_modules"))
    printed = shell(clone, "npm ci; npm run build; node dist/index.js; node example.mjs")
    assert re.search(r"function function\nworking with fencing token \d+\n$", printed)


def test_package_has_no_dependencies_or_install_scripts(project: Path) -> None:
    installed = project / "node_modules" / "resplock"
    manifest = json.loads((installed / "package.json").read_text())
    assert "dependencies" not in manifest
    assert not {"preinstall", "install", "postinstall", "prepare"} & set(manifest["scripts"])
    files = {path.name for path in installed.iterdir()}
    assert files == {"LICENSE", "README.md", "dist", "package.json"}


def test_documented_archive_name_matches_package(project: Path) -> None:
    (archive,) = project.glob("*.tgz")
    for page in (SDK / "README.md", ROOT / "docs/typescript.md"):
        assert f"/{archive.name}\n" in page.read_text()


def test_lock_file_names_no_registry() -> None:
    assert '"resolved"' not in (SDK / "package-lock.json").read_text()


def test_every_documented_example_is_run() -> None:
    assert (ROOT / "docs/typescript.md").read_text().count("```ts\n") == len(EXAMPLES)
    assert set(EXAMPLES) == {
        "basics.mts",
        "login.mts",
        "withdraw.mts",
        "elect.mts",
        "orders.test.mts",
    }


def test_documented_credentials_come_from_file(
    project: Path, site: Site, server: ServerProcess
) -> None:
    server.call("ACL", "SETUSER", "shipping", "on", ">secret", "~shipping:*", "+@lock")
    for password, status in (("wrong", 1), ("secret", 0)):
        site.write("password", f"{password}\n")
        assert site.host(f"PASSWORD_FILE=password node {project}/login.mjs").ends() == status


def test_readme_example_runs_with_import(project: Path, site: Site) -> None:
    (project / "readme.mjs").write_text(readme_example())
    assert re.fullmatch(r"working with fencing token \d+\n", run(site, project / "readme.mjs"))


def test_example_program_reads_url_variable(project: Path, site: Site) -> None:
    program = shutil.copy(ROOT / "examples" / "lock.mjs", project)
    host = site.host(f"node {program} 0")
    assert host.ends() == 0, host.printed()
    assert host.printed().count("finished") == 5


def test_readme_example_runs_with_require(project: Path, site: Site) -> None:
    source = re.sub(r'import (.*) from (".*");', r"const \1 = require(\2);", readme_example())
    (project / "readme.cjs").write_text(f"(async () => {{{source.replace(' as ', ': ')}}})();")
    assert re.fullmatch(r"working with fencing token \d+\n", run(site, project / "readme.cjs"))


@pytest.mark.slow
def test_strict_consumers_release_with_await_using(
    project: Path, site: Site, server: ServerProcess
) -> None:
    assert run(site, project / "basics.mjs") == "true\nnull\n"
    assert run(site, project / "consumer.cjs") == "number\n"
    assert server.call("EXISTS", "orders/42", "commonjs") == 0


@pytest.mark.slow
def test_fenced_write_commits_and_stale_token_is_rejected(project: Path, site: Site) -> None:
    def sql(statements: str) -> str:
        site.write("statements.sql", statements)
        host = site.host("psql -At -v ON_ERROR_STOP=1 -f statements.sql")
        assert host.ends() == 0, host.printed()
        return host.printed()

    programs = postgres.install(site)
    with tempfile.TemporaryDirectory() as directory:  # short enough for the path of a socket
        Path(directory).chmod(0o755)
        database = postgres.Postgres(Path(directory) / "pg", programs)
        try:
            site.variables.update(database.variables)
            sql(
                f"CREATE TABLE accounts AS SELECT 1 id, 100 balance; {block('CREATE TABLE fences')}"
            )
            run(site, project / "withdraw.mjs")
            assert sql("SELECT balance FROM accounts") == "90\n"

            sql("UPDATE fences SET version = version + 1000000")  # a later holder has written
            stale = site.host(f"node {project}/withdraw.mjs")
            assert stale.ends() != 0
            assert "has a newer version" in stale.printed()
            assert sql("SELECT balance FROM accounts") == "90\n"
        finally:
            database.stop()


def test_leadership_passes_on_after_break_and_shutdown(
    project: Path, site: Site, server: ServerProcess
) -> None:
    def wait_for(host: Host, text: str, count: int = 1) -> None:
        eventually(lambda: host.printed().count(text) == count, text, deadline_s=DEADLINE_S)

    def wait_for_candidate() -> None:
        eventually(
            lambda: by_field(server.call("LOCK.GET", "scheduler"))["waiter_count"] == 1,
            "a candidate is in the queue",
            deadline_s=DEADLINE_S,
        )

    first = site.host(f"exec node {project}/elect.mjs")
    wait_for(first, "leading")
    second = site.host(f"exec node {project}/elect.mjs")
    wait_for_candidate()
    assert second.printed() == ""

    server.call("LOCK.BREAK", "scheduler")
    wait_for(first, 'stepped down\nlost the lock "scheduler"')
    wait_for(second, "leading")
    wait_for_candidate()

    second.tell(signal.SIGTERM)
    assert second.ends() == 0
    wait_for(first, "leading", count=2)
    first.tell(signal.SIGTERM)
    assert first.ends() == 0
    assert server.call("EXISTS", "scheduler") == 0


def test_documented_test_passes_and_leaves_no_data(project: Path, site: Site) -> None:
    temporary = site.directory / "temporary"
    temporary.mkdir()
    site.variables.update(TMPDIR=str(temporary), RESPLOCK_REQUIREPASS="not for the test server")
    assert re.search(r" pass 1\n", run(site, project / "orders.test.mjs"))
    assert not list(temporary.iterdir())


def start_server_script(options: str = "") -> list[str]:
    script = (
        f"require('resplock/testing').startServer({options})"
        ".then((server) => { console.log(server.url); process.stdin.resume(); })"
    )
    return [node(), "--eval", script]


def test_test_server_exits_when_its_process_is_killed(project: Path, tmp_path: Path) -> None:
    executable = json.dumps(str(Path(sys.executable).with_name("resplock")))
    with subprocess.Popen(
        start_server_script(f"{{ executable: {executable} }}"),
        cwd=project,
        env=environment({"TMPDIR": str(tmp_path)}),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        with redis.Redis.from_url(process.stdout.readline().strip()) as client:
            pid = client.info("server")["process_id"]
        assert list(tmp_path.iterdir())
        process.kill()
    eventually(lambda: not list(tmp_path.iterdir()), "the data is deleted", deadline_s=DEADLINE_S)
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_missing_server_executable_is_reported(project: Path, tmp_path: Path) -> None:
    done = subprocess.run(
        start_server_script("{ executable: 'no-such-resplock' }"),
        cwd=project,
        env=environment({"TMPDIR": str(tmp_path)}),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1
    assert re.search(r"no-such-resplock: (command )?not found", done.stderr)
    assert not list(tmp_path.iterdir())
