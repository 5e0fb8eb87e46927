"""Redis, a resplock cluster, the addresses that a cutover switches, and a fenced PostgreSQL table."""

import subprocess
import tempfile
import threading
from contextlib import ExitStack
from pathlib import Path

import redis

from tests import ROOT
from tests.campaigns.drills.migration import page
from tests.campaigns.drills.migration.source import MASTER_NAME, PASSWORD, Source, UsersIn, url
from tests.campaigns.drills.migration.switch import Switch
from tests.campaigns.drills.migration.target import Target
from tests.clients.recipes import hosts, postgres, recipes
from tests.framework.process import environment

_, _SETUP, *_ = page.blocks("Steps")


class MigrationSite:
    """The servers before a migration, with a CA for each system. `stack` stops them."""

    def __init__(
        self,
        directory: Path,
        stack: ExitStack,
        *,
        has_users_file: bool = True,
        users_in: UsersIn = "aclfile",
    ) -> None:
        self.directory, self.stack = directory, stack
        self._shell = hosts.Site(directory, [])
        stack.callback(self._shell.close)
        (directory / "examples").symlink_to(ROOT / "examples")

        self.source = Source(directory / "redis", stack, users_in)
        self.target = Target(directory / "resplock", stack, has_users_file=has_users_file)
        self._authorities = directory / "both-cas.crt"
        files = [each.certificates.client_files.authority for each in (self.source, self.target)]
        self._authorities.write_text("".join(each.read_text() for each in files))
        self.redis = self.source.client(self.source.primary)
        self.resplock = stack.enter_context(
            redis.from_url(url(self.target.ports[0]), ssl_ca_certs=files[1], socket_timeout=30)
        )
        self._proxy = stack.enter_context(Switch(self.source.primary.port))
        self._sentinel_proxy = stack.enter_context(Switch(self.source.sentinel.port))
        self._shell.variables |= {
            "REDIS": url(self.source.primary.port),
            "REPLICAS": url(self.source.replica.port),
            "RESPLOCK": url(self.target.ports[0]),
            "SSL_CERT_FILE": str(self._authorities),
            "RESPLOCK_CACERT": str(files[1]),  # from the checklist's shell setup
            "PASSWORD": PASSWORD,
            "NODE": "127.0.0.1",
            "APP_PORT": str(self.target.ports[0]),
            "APP_HOST": "localhost",
            "APP_CACERT": str(self._authorities),
        }
        self._psql_lock = threading.Lock()

    @property
    def worker_variables(self) -> dict[str, str]:
        """The applications' configuration."""
        return {
            "REDIS_URL": url(self.source.primary.port, "shipping"),
            "RESPLOCK_URL": url(self.target.ports[0], "shipping"),
            "PROXY_URL": url(self._proxy.port, "shipping"),
            "SENTINEL_PORT": str(self._sentinel_proxy.port),
            "MASTER_NAME": MASTER_NAME,
            "PASSWORD": PASSWORD,
            "SSL_CERT_FILE": str(self._authorities),
            "NODE_EXTRA_CA_CERTS": str(self._authorities),
        }

    def switch_to_resplock(self) -> None:
        """Switch the applications' addresses, and disconnect them from the old sentinel."""
        self._proxy.target = self._sentinel_proxy.target = self.target.ports[0]
        self.source.client(self.source.sentinel).client_kill_filter(user="shipping")

    def switch_to_redis(self) -> None:
        self._proxy.target = self.source.primary.port
        self._sentinel_proxy.target = self.source.sentinel.port

    def start_storage(self) -> None:
        """Start PostgreSQL, which `write` and the page's queries need."""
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
        self._psql = self.stack.enter_context(psql)

    def run(self, *scripts: str) -> None:
        """Run shell commands as the operator, and fail at the first error."""
        host = self._shell.host("\n".join([_SETUP, *scripts]))
        assert host.ends() == 0, host.printed()
        print(host.printed(), end="")

    def write(self, name: str, token: int) -> str:
        """Make a fenced write, and return its error, or "" if it was accepted."""
        with self._psql_lock:
            print(f"SELECT fence('{name}', {token});", file=self._psql.stdin, flush=True)
            reply = self._psql.stdout.readline()
        return reply.strip() if reply else "psql has exited"
