"""Server settings, and the validation of settings that depend on each other.

To add a setting, add a field with a type and a default to `Settings`, and an option with a range and help
text to `cli/options.py`. Precedence, from highest to lowest: flags, RESPLOCK_* environment variables, the
configuration file, defaults.
"""

import re
import socket
from collections.abc import Collection
from pathlib import Path
from typing import Any, Literal, TypeAlias

import msgspec

from resplock import limits
from resplock.cluster.addresses import PEER_PORT_OFFSET, WILDCARD_HOSTS, Address, ClusterNode
from resplock.errors import ConfigError
from resplock.types import InitialToken

OnFollower: TypeAlias = Literal["forward", "redirect"]
TlsAuthClients: TypeAlias = Literal["yes", "no", "optional"]
TlsAuthClientsUser: TypeAlias = Literal["off", "cn"]
TlsCluster: TypeAlias = Literal["no", "optional", "yes"]
LogLevel: TypeAlias = Literal["debug", "info", "warning", "error"]
LogFormat: TypeAlias = Literal["text", "json"]

SENTINEL_NAME_DEFAULT = "resplock"
SECRET_ADVICE = (
    "generate one with `openssl rand -hex 32`, and give it to all nodes with --cluster-secret-file or "
    "RESPLOCK_CLUSTER_SECRET"
)
_SECRET = re.compile(rf"[A-Za-z0-9+/=_.-]{{{limits.CLUSTER_SECRET_CHARACTERS_MIN},}}")


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """All settings of `resplock serve`."""

    host: str = "127.0.0.1"
    port: int = 7379
    data_dir: Path = Path("resplock-data")
    node_id: str = "n1"
    cluster: tuple[ClusterNode, ...] = ()
    """The initial members of a new cluster, including this node; empty for a single-node cluster."""
    cluster_file: Path | None = None
    """The file from which `cluster` was read. With `auto_join`, it is reread while the node runs."""
    auto_join: bool = False
    """Whether the nodes in `cluster` join an existing cluster without an operator."""
    ignore_cluster: str = ""
    """The ID of a cluster that the operator has given up, so that no starting node waits for it."""
    auto_remove: bool = False
    """Whether the leader removes a member that has stopped, and that no running member has in `cluster`."""
    stop_wait: int = 0
    """How long the node keeps running after SIGTERM while the quorum needs it, in seconds."""
    initial_token: InitialToken = "compact"
    """Where the fencing tokens of a new cluster start."""
    alone: bool = False
    """Whether to run as a single-node cluster even though another cluster lists this node as a member."""
    join: Address | None = None
    """The address of any node in an existing cluster that this node waits to be added to."""
    peer_port: int = 0
    """The port for peer connections; 0 means `port + PEER_PORT_OFFSET`."""
    on_follower: OnFollower = "forward"
    announce_host: str = ""
    """The host to advertise instead of `host`. It must not contradict `cluster`."""
    announce_port: int = 0
    """The client port to advertise; 0 means `port`."""
    announce_tls_port: int = 0
    """The TLS client port to advertise; 0 means `tls_port`."""
    announce_cluster: bool = False
    sentinel_name: str = SENTINEL_NAME_DEFAULT
    retry_safe_prefix: str = ""
    leader_priority: int = limits.LEADER_PRIORITY_DEFAULT
    leader_lease: bool = False
    requirepass: str = ""
    users_file: Path | None = None
    cluster_secret: str = ""
    """The secrets that admit a node to the cluster, separated by commas or whitespace."""
    allow_plaintext_peers: bool = False
    """Whether a node with a cluster secret also admits peers without it."""
    protected_mode: bool = True
    maxclients: int = limits.CLIENTS_MAX
    maxmemory: int | None = None
    """The limit on the estimated size of the data, in bytes; 0 for none, and None to derive it."""
    maxmemory_policy: str = "noeviction"
    """Always `noeviction`. It exists so that a configuration that was written for Redis is accepted."""
    timeout: int = 0
    """Seconds after which an idle connection is closed; 0 means never."""
    snapshot_entries: int = 0
    """The number of commands between snapshots; 0 scales it with the size of the state."""
    history_days: int = 14
    """How long the lock history is kept; 0 disables it."""
    history_max_size: int = 0
    """The size limit of the lock history's file, in bytes; 0 to derive it from the disk's size."""
    history_sample_rate: int = limits.HISTORY_SAMPLE_RATE_DEFAULT
    """The number of normal releases, and of waits, that the lock history keeps per second."""
    disk_size: int = 0
    """The disk space that the node may use, in bytes; 0 means the size of the file system."""
    election_timeout_ms: int = limits.ELECTION_TIMEOUT_MS_DEFAULT
    upgrade_after: int = 24 * 3600
    """Seconds that all nodes must run a newer release before the feature level rises.

    With -1, the level rises only on RAFT.UPGRADE.
    """
    enable_debug_command: bool = False
    tls_port: int = 0
    """The port for TLS clients; 0 disables it."""
    tls_cert_file: Path | None = None
    tls_key_file: Path | None = None
    tls_key_file_pass: str = ""
    tls_ca_cert_file: Path | None = None
    tls_ca_cert_dir: Path | None = None
    tls_auth_clients: TlsAuthClients = "yes"
    tls_auth_clients_user: TlsAuthClientsUser = "off"
    """Whether to authenticate a client as the user named by its certificate's common name (CN)."""
    tls_protocols: str = ""
    tls_ciphers: str = ""
    tls_prefer_server_ciphers: bool = False
    tls_auto_reload_interval: int = 60
    """Seconds between checks for changed TLS files; 0 disables the checks."""
    tls_cluster: TlsCluster = "no"
    """Whether peer connections use TLS. `optional` accepts and dials both TLS and plaintext."""
    tls_cluster_ca_cert_file: Path | None = None
    """The CA certificates for verifying peers; None means the same CAs as for clients."""
    tls_cluster_names: str = ""
    """Patterns for the names allowed in peer certificates; empty allows the known nodes' names."""
    metrics_port: int = 0
    """The HTTP port for monitoring; 0 disables it."""
    metrics_host: str = ""
    """The host that `metrics_port` listens on; empty means `host`."""
    lock_age_patterns: str = ""
    """Comma-separated globs, for each of which the metrics report the age of the oldest matching lock."""
    log_level: LogLevel = "info"
    log_format: LogFormat = "text"

    @property
    def own_address(self) -> Address | None:
        """This node's address in `cluster`."""
        found = (node.address for node in self.cluster if node.id == self.node_id)
        return next(found, None)

    @property
    def is_plain_port_closed(self) -> bool:
        """Whether clients can connect only with TLS. Without a TLS port, `port` 0 picks a free port."""
        return bool(self.tls_port) and not self.port

    @property
    def sentinel_names(self) -> tuple[str, ...]:
        """The master names for Sentinel clients. The default stays, so that no client breaks in a change."""
        return tuple(dict.fromkeys((self.sentinel_name, SENTINEL_NAME_DEFAULT)))

    @property
    def cluster_secrets(self) -> list[str]:
        """The secrets that are in use. Certificates replace them."""
        return [] if self.tls_cluster == "yes" else self.cluster_secret.replace(",", " ").split()

    @property
    def tls_cluster_patterns(self) -> list[str]:
        """`tls_cluster_names`, split at commas and whitespace."""
        return self.tls_cluster_names.replace(",", " ").split()

    @property
    def lock_age_globs(self) -> tuple[str, ...]:
        """`lock_age_patterns`, split at commas."""
        return tuple(filter(None, self.lock_age_patterns.split(",")))

    @property
    def uses_tls(self) -> bool:
        """Whether clients or other nodes may connect with TLS."""
        return bool(self.tls_port) or self.tls_cluster != "no"

    def peer_port_for(self, port: int) -> int:
        """Return the peer port for the client port `port`: `peer_port` if set, or else the default.

        Return 0 (any free port) if `port` is 0 or too high for the default offset.
        """
        default_port = port + PEER_PORT_OFFSET
        return self.peer_port or (default_port if port and default_port < 2**16 else 0)


def resolve_settings(
    settings: Settings, explicit: Collection[str], stored: Address | None = None
) -> Settings:
    """Validate the settings, and fill in this node's host and ports from `cluster`.

    explicit: the names of the settings that were set explicitly.
    stored: this node's address according to its data directory, if `cluster` does not list the node.

    Raises ConfigError if settings conflict.
    """
    _check_cluster_secret(settings)
    if settings.cluster and settings.join:
        raise ConfigError(
            "--cluster bootstraps a new cluster, and --join adds a node to an existing one: "
            "specify only one of them"
        )
    if settings.auto_remove and not settings.auto_join:
        raise ConfigError("--auto-remove needs --auto-join")
    if settings.auto_join and not settings.cluster:
        raise ConfigError("--auto-join needs a list of nodes: specify --cluster or --cluster-file")
    if (
        settings.ignore_cluster == "unnamed"
    ):  # the other cluster would not recognize itself, and serve
        raise ConfigError(
            "--ignore-cluster needs the cluster_id from the other cluster's RAFT.STATUS"
        )
    if settings.ignore_cluster and not settings.auto_join:
        raise ConfigError(
            "--ignore-cluster overrides a check of --auto-join: specify both, or neither"
        )
    if settings.auto_join and settings.own_address is None:
        return _resolve_unlisted(settings, explicit, stored)
    if settings.cluster:
        return _resolve_from_cluster(settings, explicit, settings.own_address)
    if settings.join and settings.host in WILDCARD_HOSTS and not settings.announce_host:
        raise ConfigError(
            f"--join with --host {settings.host} needs --announce-host: other nodes need an "
            "address at which to reach this node"
        )
    if settings.join and settings.port and not settings.peer_port_for(settings.port):
        raise ConfigError(
            f"{settings.port} + {PEER_PORT_OFFSET} is not a valid port: specify --peer-port"
        )
    return _check_distinct_ports(settings)


def _check_cluster_secret(settings: Settings) -> None:
    secrets = settings.cluster_secrets
    if len(secrets) > limits.CLUSTER_SECRETS_MAX or not all(map(_SECRET.fullmatch, secrets)):
        raise ConfigError(
            f"--cluster-secret must be a list of at most {limits.CLUSTER_SECRETS_MAX} secrets, each of at "
            f"least {limits.CLUSTER_SECRET_CHARACTERS_MIN} letters, digits or +/=_.- without quotes: "
            f"{SECRET_ADVICE}"
        )
    # A cluster with a password has never been open, so the flag could only expose it.
    if settings.allow_plaintext_peers and (settings.requirepass or not secrets):
        raise ConfigError(
            "--allow-plaintext-peers moves an open cluster to a cluster secret, so it needs a secret, and "
            "cannot be used with --requirepass or --tls-cluster yes; see docs/security.md#adding-a-secret"
        )


def _resolve_unlisted(
    settings: Settings, explicit: Collection[str], stored: Address | None
) -> Settings:
    """Resolve the settings of a node that `cluster` does not list.

    A member keeps the address that its peers know. Any other node only waits, and needs an address only to
    suggest its entry in the list.
    """
    if stored is not None:
        resolved = _resolve_from_cluster(settings, explicit, stored)
        return msgspec.structs.replace(
            resolved, announce_host=stored.host, announce_port=stored.port
        )
    host = settings.announce_host or _probable_host(settings)
    return _check_distinct_ports(msgspec.structs.replace(settings, announce_host=host))


def _probable_host(settings: Settings) -> str:
    """Return the host under which other nodes can probably reach a node that `cluster` does not list."""
    if settings.host not in WILDCARD_HOSTS:
        return settings.host
    for node in settings.cluster:
        name, dot, domain = node.address.host.partition(".")
        # If hosts are named after node IDs, as in a StatefulSet, this node probably has the same domain.
        if name == node.id:
            return settings.node_id + dot + domain
    return socket.gethostname()


def _resolve_from_cluster(
    settings: Settings, explicit: Collection[str], own: Address | None
) -> Settings:
    if own is None:
        ids = ", ".join(node.id for node in settings.cluster)
        raise ConfigError(f"--node-id {settings.node_id} is not in --cluster, which lists {ids}")
    if settings.announce_host not in ("", own.host):
        raise ConfigError(
            "--announce-host cannot be used with --cluster, which already gives this node's address"
        )
    listed: dict[str, Any] = {"host": own.host, "port": own.port, "peer_port": own.peer_port}
    if settings.announce_port:  # port mapping: the listening and advertised ports may differ
        listed["announce_port"] = listed.pop("port") if "port" in explicit else own.port
    if settings.is_plain_port_closed and "port" in explicit:
        del listed["port"]  # it identifies the node to its peers, but stays closed
    for name, value in listed.items():
        configured = getattr(settings, name)
        if name in explicit and configured != value and configured not in WILDCARD_HOSTS:
            flag = "--" + name.replace("_", "-")
            advice = f"omit {flag} to use the listed value"
            if name == "host":
                advice += ", or use --host 0.0.0.0 to listen on all addresses"
            raise ConfigError(
                f"{flag} {configured} conflicts with --cluster, where {settings.node_id} is {own}: {advice}"
            )
    # Keep listening on all addresses; the listed host is only the one that others connect to.
    if settings.host in WILDCARD_HOSTS and "host" in explicit:
        del listed["host"]
    return _check_distinct_ports(msgspec.structs.replace(settings, **listed))


def _check_distinct_ports(settings: Settings) -> Settings:
    """Return `settings` unchanged. Raises ConfigError if two ports are the same."""
    ports = {
        "--port": settings.port,
        "--tls-port": settings.tls_port,
        "--peer-port": settings.peer_port,
        "--metrics-port": settings.metrics_port,
    }
    flags: dict[int, str] = {}
    for flag, port in ports.items():
        if port and port in flags:
            hint = "; --port 0 disables the plaintext port" if flag == "--tls-port" else ""
            raise ConfigError(f"{flags[port]} and {flag} must be two different ports{hint}")
        flags[port] = flag
    return settings
