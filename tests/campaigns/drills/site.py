"""A cluster on isolated machines that has ACL users and accepts only TLS, and its operator's shell.

Each node has its own certificate. The `default` user is disabled, and the operator is `ops`.
"""

import json
import random
import re
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests import ROOT
from tests.campaigns.drills.machines import Machine
from tests.campaigns.drills.programs import Access, Load
from tests.framework import pages
from tests.framework.certificates import CLIENT, CertificateAuthority
from tests.framework.cluster import VOTERS
from tests.framework.network import Network
from tests.framework.outage_watch import Contender, watch_for_outage
from tests.framework.pages import Example
from tests.framework.terminal_session import matches_documented
from tests.framework.waiting import DEADLINE_S, eventually

PORT = 7379
FILES = "/etc/resplock"
"""The directory for a machine's certificates."""
POSTINST = "/opt/resplock/deploy/debian/postinst"
"""The Debian package's script, which runs after an installation or an upgrade."""
DOMAIN = "example.com"
OPERATOR, OPERATORS_PASSWORD = "ops", "a-long-password"
"""The administrator that the documentation uses."""
FIRST_PASSWORD = "first"
"""The password of `default`, until the operator disables that user."""
USERS = {"shipping": "a-password", "billing": "another-password"}
"""The applications' users and passwords. The documentation uses the first."""


def step(page: str, part: str) -> Example:
    """Return the command on a page that contains `part`. The page may repeat the command."""
    examples = pages.read((ROOT / "docs" / page).read_text()).examples
    found = [each for each in examples if part in each.command]
    assert found, f"{page} has no command with {part!r}"
    assert all(each == found[0] for each in found), f"{page} has several commands with {part!r}"
    return found[0]


def block(page: str, part: str) -> str:
    """Return the only code block of a page that contains `part`."""
    blocks = re.findall(
        r"^```\w+\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL
    )
    [found] = [each for each in blocks if part in each]
    return found


class _CurrentLogin(redis.CredentialProvider):
    """Gives each new connection the current credentials, so that a holder outlasts their rotation."""

    def __init__(self, access: Callable[[], Access]) -> None:
        self._access = access

    def get_credentials(self) -> tuple[str, str]:
        access = self._access()
        return access.user, access.password


class Site:
    """The machines n1, n2, ..., which are also reachable as `n1.example.com` and so on."""

    SHELL = block("security.md", "RESPLOCK_URL=") + block("security.md", "RESPLOCK_CERT=")
    """The operator's shell setup."""

    def __init__(self, directory: Path, size: int = 3, spare: int = 0) -> None:
        """size: the initial number of nodes. spare: the number of additional machines."""
        self.passwords = {"default": FIRST_PASSWORD, OPERATOR: OPERATORS_PASSWORD, **USERS}
        self.authority = CertificateAuthority(directory / "certificates")
        self._logs: dict[str, str] = {}
        self._files = directory / "programs"
        self.trust(self.authority)
        self.issue_client_certificates()
        self.network = Network([f"n{number + 1}" for number in range(size + spare)])
        self.network.up()
        self.machines = {id: Machine(self.network, id) for id in self.network.ids}
        self.nodes = list(self.machines)[:size]
        """The IDs of the machines that run a node."""

    def close(self) -> None:
        """Stop and remove everything except the logs."""
        try:
            self._logs = {
                id: self.log(id) for id, machine in self.machines.items() if machine.is_up
            }
        finally:
            for machine in self.machines.values():
                machine.discard()
            self.network.down()

    def __getitem__(self, id: str) -> Machine:
        return self.machines[id]

    # --- machines ---

    def provision(self, *ids: str) -> None:
        """Boot machines, and install resplock and a certificate on each."""
        for id in ids:
            self[id].boot()
        for id in ids:
            machine = self[id]
            machine.wait_until_up()
            for file in ("deploy/resplock.service", "deploy/debian/resplock.toml"):
                place = "/lib/systemd/system" if file.endswith("service") else "/etc"
                machine.do(f"cp /opt/resplock/{file} {place}")
            machine.do(f"sh {POSTINST} configure")
            self.install_files(id)
        self._publish_names()

    def install_files(self, id: str) -> None:
        """Install the files that a node's settings name."""
        self[id].path(FILES).mkdir()
        self[id].path(f"{FILES}/ca.crt").write_bytes(self.authority.file.read_bytes())
        self.issue_certificates(id)

    def _publish_names(self) -> None:
        hosts = self.network.hosts.items()
        names = "".join(f"{host} {id}.{DOMAIN} {id}\n" for id, host in hosts)
        for machine in filter(lambda each: each.is_up, self.machines.values()):
            machine.path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")

    def move(self, id: str) -> None:
        """Give a stopped machine an address that has not been used before."""
        self.network.move(id)

    def issue_certificates(self, id: str) -> None:
        """Install new certificates on a machine, for its node and for the operator."""
        machine = self[id]
        names = (id, f"{id}.{DOMAIN}", machine.host, "localhost", "127.0.0.1")
        node = self.authority.issue(id, *names)
        ops = self.authority.issue(OPERATOR, purposes=[CLIENT])
        for name, file in {
            f"{FILES}/node.crt": node["tls_cert_file"],
            f"{FILES}/node.key": node["tls_key_file"],
            f"/root/{OPERATOR}.crt": ops["tls_cert_file"],
            f"/root/{OPERATOR}.key": ops["tls_key_file"],
        }.items():
            machine.path(name).write_bytes(file.read_bytes())
        machine.do(f"chown resplock {FILES}/node.key; chmod 400 {FILES}/node.key /root/*.key")

    def configure(self, id: str, **more: Any) -> None:
        """Write a node's configuration file. `more` adds or overrides settings."""
        settings = {
            "host": "0.0.0.0",
            "port": 0,
            "tls-port": PORT,
            "data-dir": "/var/lib/resplock",
            "node-id": id,
            "cluster": [f"{each}={self[each].host}:{PORT}" for each in self.nodes],
            "tls-cert-file": f"{FILES}/node.crt",
            "tls-key-file": f"{FILES}/node.key",
            "tls-ca-cert-file": f"{FILES}/ca.crt",
            "tls-cluster": "yes",
            "requirepass": FIRST_PASSWORD,
            "retry-safe-prefix": "",
            **{name.replace("_", "-"): value for name, value in more.items()},
        }
        lines = [
            f"{name} = {json.dumps(value)}\n" for name, value in settings.items() if value != ""
        ]
        file = self[id].path("/etc/resplock.toml")
        file.write_text("".join(lines))

    # --- the cluster ---

    def start(self) -> None:
        """Start the cluster, with a password but no users yet."""
        self.provision(*self.nodes)
        for id in self.nodes:
            self.configure(id)
        for id in self.nodes:
            self[id].do("systemctl enable --now resplock")
        self.wait_until_healthy("default", FIRST_PASSWORD)

    def make_users(self, password: str = FIRST_PASSWORD) -> None:
        """Create the administrator and the applications' users. `password` is the default user's."""
        first = self.nodes[0]
        self.type(first, step("users.md", "ACL SETUSER ops on"), "default", password)
        shipping = step("users.md", "ACL SETUSER shipping on")
        for user, password in USERS.items():
            self.type(first, shipping, instead={"shipping": user, "a-password": password})

    def turn_default_off(self) -> None:
        """Disable the `default` user, whose password is shared."""
        self.type(self.nodes[0], step("users.md", "ACL SETUSER default off"))

    def status(self, id: str, user: str = "", password: str = "") -> dict[str, Any]:
        """Return a node's RAFT.STATUS, or the reason why it did not reply."""
        files = self._redis_py(OPERATOR)
        login = {"username": user or OPERATOR, "password": password or self.passwords[OPERATOR]}
        once = {"retry": Retry(NoBackoff(), 0), "protocol": 3, "decode_responses": True}
        try:
            with redis.Redis(self.host(id), PORT, **login, **files, **once) as client:
                found: dict[str, Any] = client.execute_command("RAFT.STATUS")
                return found
        except redis.RedisError as error:
            return {"error": str(error)}

    def wait_until_healthy(self, user: str = "", password: str = "") -> None:
        """Wait until all nodes follow one leader and have applied all committed entries."""

        def is_whole() -> bool:
            found = [self.status(id, user, password) for id in self.nodes]
            if len({each.get("leader_id") for each in found} - {None}) != 1:
                return False
            committed = max(each.get("commit_index", 0) for each in found)
            found = [self.status(id, user, password) for id in self.nodes]
            return all(
                each.get("role") in VOTERS and each["last_applied"] >= committed for each in found
            )

        try:
            eventually(is_whole, "a healthy cluster", deadline_s=5 * DEADLINE_S)
        except AssertionError as error:
            found = [self.status(id, user, password) for id in self.nodes]
            raise AssertionError(f"{error}: {found}") from None

    def restart(self, id: str, contender: Contender, meanwhile: str = "") -> None:
        """Restart a node, and check that locks are granted without it. `meanwhile` runs while it is down."""
        self[id].do(f"set -e; systemctl stop resplock; {meanwhile}")
        contender.wait_for_grant()
        self[id].do("systemctl start resplock")
        self.wait_until_healthy()

    def restart_nodes(self, contender: Contender) -> None:
        """Do a rolling restart, as documented."""
        for id in self.nodes:
            self.restart(id, contender)

    def wait_for_log(self, id: str, text: str) -> None:
        """Wait until a node's log contains `text`, ignoring the spaces that align the log's columns."""
        eventually(lambda: text in " ".join(self.log(id).split()), f"{id} says {text!r}")

    def log(self, id: str) -> str:
        """Return a node's log."""
        if not self[id].is_up:
            return self._logs.get(id, "")
        return self[id].do("journalctl --unit resplock --output cat --no-pager", any)

    # --- the applications ---

    def host(self, id: str) -> str:
        """Return the host at which the applications reach a node."""
        return self[id].host

    def issue_client_certificates(self) -> None:
        """Issue new certificates for the applications."""
        for name in (OPERATOR, *USERS):
            files = self.authority.issue(name, purposes=[CLIENT])
            for kind in ("cert", "key"):
                self._replace(f"{name}.{kind}", files[f"tls_{kind}_file"].read_bytes())

    def trust(self, *authorities: CertificateAuthority) -> None:
        """Make the applications trust these CAs."""
        self._replace("ca", b"".join(each.file.read_bytes() for each in authorities))

    def _replace(self, name: str, content: bytes) -> None:
        """Replace a file atomically, because the applications read it for each connection."""
        self._files.mkdir(exist_ok=True)
        new = self._files / "new"
        new.write_bytes(content)
        new.replace(self._files / name)

    def _redis_py(self, name: str) -> dict[str, Any]:
        """Return the TLS arguments for `redis.Redis`, with the named certificate."""
        return {
            "ssl": True,
            "ssl_ca_certs": str(self._files / "ca"),
            "ssl_certfile": str(self._files / f"{name}.cert"),
            "ssl_keyfile": str(self._files / f"{name}.key"),
        }

    def access(self, team: str, user: str = "", password: str = "") -> Access:
        """Return a team's connection settings. `user` defaults to the team's name."""
        hosts = [self.host(id) for id in self.nodes]
        password = password or self.passwords[user or team]
        return Access(hosts, PORT, user or team, password, self._redis_py(team))

    def load(self, rng: random.Random) -> Load:
        """Return a load of two teams, each with its own user."""
        return Load({team: self.access(team) for team in USERS}, rng)

    def no_outage(self, load: Load | None = None) -> AbstractContextManager[Contender]:
        """Return a holder and a contender. They follow changes of the credentials of `load`."""
        team = "shipping"
        login = _CurrentLogin(lambda: load.access[team] if load else self.access(team))
        options = {"credential_provider": login, **self._redis_py(team)}
        return watch_for_outage(
            lambda: [redis.Redis(self.host(id), PORT, **options) for id in self.nodes], f"{team}:"
        )

    # --- the operator ---

    def type(
        self,
        id: str,
        example: Example,
        user: str = "",
        password: str = "",
        instead: Mapping[str, str] | None = None,
        expected: object = 0,
    ) -> str:
        """Run a documented command on a machine, and compare its output with the documentation.

        user, password: the credentials, if not the operator's.
        instead: substitutions for words in the command.
        expected: the expected exit status.
        """
        login = {
            rf"\b{OPERATOR}\b(?!\.)": user or OPERATOR,
            rf"\b{OPERATORS_PASSWORD}\b": password or self.passwords[OPERATOR],
        }
        profile, command = f"shopt -s expand_aliases\n{self.SHELL}", example.command
        for pattern, word in login.items():
            profile = re.sub(pattern, word, profile)
        for word, other in (instead or {}).items():
            command = command.replace(word, other)
        self[id].path("/root/shell").write_text(profile)
        printed = self[id].do(f"cd; source shell\n{command}", expected)
        assert "(error)" not in printed, f"{command}\n{printed}"
        if example.output:
            assert matches_documented(example.output, printed), f"{command}\n{printed}"
        return printed
