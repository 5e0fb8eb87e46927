"""The resplock cluster of docs/production.md on loopback: its settings, and its users file."""

import hashlib
import re
import signal
import tomllib
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.campaigns.drills.migration.source import MASTER_NAME, PASSWORD
from tests.campaigns.drills.site import block
from tests.framework import certificates
from tests.framework.cluster import Cluster
from tests.framework.process import spawn_all
from tests.framework.waiting import eventually

_PAGE = "production.md"
_OF_A_MACHINE = re.compile("node-id|cluster|data-dir|host|.*-port|.*-file")
"""The checklist's settings that are addresses or paths."""


class Target:
    """Three nodes that accept only TLS, and have the administrator `ops`. `stack` stops them."""

    def __init__(self, directory: Path, stack: ExitStack, *, has_users_file: bool) -> None:
        self.certificates = certificates.make(directory / "certificates")
        self._users = directory / "users.acl"
        text = block(_PAGE, "user default off")
        for password in ("ops", PASSWORD):
            text = text.replace("HASH", hashlib.sha256(password.encode()).hexdigest(), 1)
        self._users.write_text(text)
        flags = [
            f"--{name}" if value is True else f"--{name}={value}"
            for name, value in tomllib.loads(block(_PAGE, "node-id")).items()
            if not _OF_A_MACHINE.fullmatch(name)
        ]
        flags += [*self.certificates.flags, f"--sentinel-name={MASTER_NAME}"]
        self._config = directory / "resplock.toml"
        self._config.write_text("" if has_users_file else 'requirepass = "ops"')
        flags.append(f"--config={self._config}")
        if has_users_file:
            flags.append(f"--users-file={self._users}")
        # The memory limit is low, so that a drill can make the cluster reclaim token keys.
        flags.append("--maxmemory=2mb")
        self.cluster = Cluster(directory, 3, *flags)
        stack.callback(self.cluster.discard)
        for node in self.cluster:
            node.options += (f"--tls-port={node.port}",)
            node.user, node.password = "ops" if has_users_file else "default", "ops"
            node.tls = self.certificates.context(with_certificate=False)
        self.ports = [node.port for node in self.cluster]
        spawn_all(*self.cluster)
        eventually(self._accepts_logins, "the users file is in effect", deadline_s=60)
        self.cluster.wait_until_healthy()
        self.cluster.wait_for_newest_level()
        if not has_users_file:
            rules = ("on", ">ops", "~*", "&*", "+@all")
            self.cluster["n1"].call_when_available("ACL", "SETUSER", "ops", *rules)

    def _accepts_logins(self) -> bool:
        with suppress(AssertionError):  # the login gets CLUSTERDOWN
            return len(self.cluster.statuses()) == len(self.ports)
        return False

    def remove_requirepass(self) -> None:
        """Prepare for applications without a password, as the page describes."""
        for node in self.cluster:
            node.user = "ops"
        self.cluster["n1"].call_when_available("ACL", "SETUSER", "default", "reset")
        self._config.write_text("")
        for node in self.cluster:
            node.signal(signal.SIGHUP)
            node.wait_for_log("settings reloaded")

    def remove_application_from_users_file(self) -> None:
        """Prepare for a cutover, as the page describes."""
        text = re.sub("user shipping .*\n", "", self._users.read_text())
        new = self._users.with_suffix(".new")
        new.write_text(text.replace("revision 1", "revision 2"))
        new.rename(self._users)
        node = self.cluster["n1"]
        eventually(lambda: b"shipping" not in node.call_when_available("ACL", "USERS"), "the file")
