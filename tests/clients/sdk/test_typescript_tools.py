"""The installed TypeScript SDK under a bundler and a test framework."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.sdk import npm_project
from tests.framework import certificates
from tests.framework.process import ServerProcess, environment
from tests.framework.proxy import Proxy

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600)]

PROGRAM = """
import { Client } from "resplock";
import { startServer } from "resplock/testing";
new Client(process.env.URL).withLock("a", (lock) => console.log(typeof lock.token, typeof startServer));
"""
JEST_TESTS = """
const { once } = require("node:events");
const { createServer } = require("node:net");
const { Client, LockHeldError, UnavailableError } = require("resplock");
jest.useFakeTimers();

test("a lock is renewed beyond its TTL", async () => {
  const client = new Client(process.env.URL);
  await client.withLock("a", { ttlMs: 3000 }, () =>
    expect(client.acquire("a", { waitMs: 3500 })).rejects.toThrow(LockHeldError));
  await client.close();
});

test("a socket's error, which comes from another realm, is not taken for a reply", async () => {
  const server = createServer((socket) => socket.on("data", () => socket.resetAndDestroy()));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const client = new Client(`redis://127.0.0.1:${server.address().port}`, { retryTimeoutMs: 0 });
  await expect(client.acquire("a")).rejects.toThrow(UnavailableError);
});
"""
THROWING_TLS_CALLBACKS = """
const calls = { lookup: 0, check: 0 };
const tls = {
  ca: require("node:fs").readFileSync(process.argv[1]),
  lookup(name, options, done) {
    if (++calls.lookup === 1) throw new Error("boom");
    done(null, [{ address: "127.0.0.1", family: 4 }]);
  },
  checkServerIdentity() {
    if (++calls.check === 1) throw new Error("boom");
  },
};
new (require("resplock").Client)(process.env.URL, { tls }).withLock("a", () => console.log(calls.check > 1));
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("application")
    npm_project.create(directory, "esbuild@0.28.2", "jest@30.5.2")
    return directory


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    server = ServerProcess(tmp_path_factory.mktemp("server")).start()
    yield server.port
    server.kill9()


def node(directory: Path, *words: str | Path, url: str = "") -> str:
    done = subprocess.run(
        [npm_project.node(), *words],
        cwd=directory,
        env=environment({"URL": url}),
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize(("form", "name"), [("esm", "bundle.mjs"), ("cjs", "bundle.cjs")])
def test_esbuild_bundle_runs(
    form: str, name: str, project: Path, port: int, tmp_path: Path
) -> None:
    (project / "main.mjs").write_text(PROGRAM)
    flags = ("--bundle", "--platform=node", f"--format={form}", f"--outfile={tmp_path / name}")
    npm_project.npm(project, "exec", "--no", "--", "esbuild", "main.mjs", *flags)
    assert node(tmp_path, name, url=f"redis://127.0.0.1:{port}") == "number function\n"


@pytest.mark.parametrize("before_import", [False, True])
def test_jest_with_fake_timers(before_import: bool, project: Path, port: int) -> None:
    (project / "locks.test.js").write_text(JEST_TESTS)
    config = {
        "fakeTimers": {"enableGlobally": before_import},
        "transform": {},
        "testTimeout": 60_000,
        "cacheDirectory": str(project / "cache"),
    }
    command = ("node_modules/jest/bin/jest.js", "--json", f"--config={json.dumps(config)}")
    assert (
        json.loads(node(project, *command, url=f"redis://127.0.0.1:{port}"))["numPassedTests"] == 2
    )


def test_import_and_require_share_error_classes(project: Path) -> None:
    script = "import('resplock').then((m) => console.log(m.ServerError === require('resplock').ServerError))"
    assert node(project, "--eval", script) == "true\n"


def test_tls_callback_that_throws_fails_only_one_connection(project: Path, port: int) -> None:
    files = certificates.shared()
    with Proxy([port], files.server_context()) as proxy:
        words = ("--eval", THROWING_TLS_CALLBACKS, files.client_files.authority)
        assert node(project, *words, url=f"rediss://localhost:{proxy.port}") == "true\n"
