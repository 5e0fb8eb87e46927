"""A Redis, a resplock cluster, a proxy in front of either, and a fenced PostgreSQL table."""

from __future__ import annotations

import subprocess
import tempfile
import threading
from contextlib import ExitStack
from pathlib import Path

import redis

from tests.campaigns.drills.migration import page
from tests.clients.recipes import hosts, postgres, recipes
from tests.framework.cluster import Cluster
from tests.framework.ports import Ports
from tests.framework.process import environment
from tests.framework.proxy import Proxy
from tests.framework.redis_process import RedisProcess

PASSWORD = "a-password"


class MigrationSite:
    """The servers before a migration: only Redis admits the user `shipping`. `stack` stops them."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory, self.stack = directory, stack
        self._shell = hosts.Site(directory, [])
        stack.callback(self._shell.close)
        self._shell.variables["PASSWORD"] = PASSWORD
        self._shell.write("raise_counters.py", *page.blocks("Raising the counters", "python"))

        ports = Ports()
        stack.callback(ports.release)
        self.redis_port = ports.take()
        user = f"user shipping on >{PASSWORD} ~* &* +@all"
        stack.callback(RedisProcess(user, port=self.redis_port).stop)
        self.redis = self._secure("REDIS", self.redis_port)

        cluster = Cluster(directory / "cluster", 3, "--initial-token=clock", "--maxmemory=2mb")
        stack.callback(cluster.discard)
        cluster.start().wait_for_newest_level()
        self.node_ports = [node.port for node in cluster]
        self.resplock = self._secure("RESPLOCK", self.node_ports[0])

        self.proxy = stack.enter_context(Proxy([self.redis_port]))
        self._psql = self._start_postgres()
        self._psql_lock = threading.Lock()

    def _secure(self, variable: str, port: int) -> redis.Redis:
        """Replace a server's default user with an administrator, and return a client for that user."""
        with redis.Redis("127.0.0.1", port) as client:
            client.execute_command("ACL", "SETUSER", "ops", "on", ">ops", "~*", "&*", "+@all")
            client.execute_command("ACL", "SETUSER", "default", "off")
        url = self._shell.variables[variable] = f"redis://ops:ops@127.0.0.1:{port}"
        return self.stack.enter_context(redis.from_url(url, socket_timeout=30))

    def _start_postgres(self) -> subprocess.Popen[str]:
        directory = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        directory.chmod(0o755)
        server = postgres.Postgres(directory / "pg", postgres.install(self._shell))
        self.stack.callback(server.stop)
        self._shell.variables.update(server.variables)
        self._shell.write("fences.sql", recipes.block("CREATE TABLE fences"))
        self.run("psql -v ON_ERROR_STOP=1 -f fences.sql")
        psql = subprocess.Popen(
            ["psql", "-XAtq", "-v", "VERBOSITY=terse"],
            env=environment(self._shell.variables),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        return self.stack.enter_context(psql)

    def run(self, *scripts: str) -> None:
        """Run shell commands as the operator, and fail at the first error."""
        host = self._shell.host("\n".join(["set -euo pipefail", *scripts]))
        assert host.ends() == 0, host.printed()
        print(host.printed(), end="")

    def write(self, name: str, token: int) -> str:
        """Make a fenced write, and return its error, or "" if it was accepted."""
        with self._psql_lock:
            print(f"SELECT fence('{name}', {token});", file=self._psql.stdin, flush=True)
            reply = self._psql.stdout.readline()
        return reply.strip() if reply else "psql has exited"
