"""One lock library for each of redis-py, ioredis, go-redis and Lettuce, and Redisson."""

import subprocess

import redis

from tests.clients.compat import lock_programs
from tests.clients.compat.production import documented
from tests.clients.compat.production.deployment import ROUTES, Deployment
from tests.clients.compat.programs.adapter_process import Adapter
from tests.clients.compat.redisson import REDISSON
from tests.clients.compat.running import environment
from tests.clients.compat.servers import THREE_NODES_TLS
from tests.clients.compat.suite import Mode, Run
from tests.framework.fetching import fetch
from tests.framework.origins import Installed, Maven

LIBRARIES = ("redis-py", "redis-semaphore", "redsync", "ShedLock", "Redisson")

_SUITES = {
    suite.library: suite
    for suite in (
        lock_programs.python_library(
            "redis-py", Installed(("redis-py", redis.__version__)), program="redis_py_adapter"
        ),
        lock_programs.java_library(
            "Redisson", *REDISSON.origin.packages, program="RedissonAdapter"
        ),
        *lock_programs.NODE_LIBRARIES,
        *lock_programs.GO_LIBRARIES,
        *lock_programs.JAVA_LIBRARIES,
    )
}


def start_adapter(library: str, deployment: Deployment) -> Adapter:
    """Fetch and build a library's adapter if necessary, and start it. Raises CannotFetch."""
    suite, addresses = _SUITES[library], deployment.addresses
    mode = Mode(deployment.route, THREE_NODES_TLS, way=ROUTES[deployment.route])
    run = Run(suite, mode, fetch(suite.origin), *addresses[0], addresses, deployment.directory)
    if suite.prepare is not None:
        suite.prepare(run)
    variables = {
        **environment(run, {"ca": str(deployment.certificates.client_files.authority)}),
        "COMPAT_USER": library,
        "COMPAT_PASSWORD": documented.PASSWORD,
        "COMPAT_DB": str(deployment.database),
    }
    if isinstance(suite.origin, Maven):
        variables["JAVA_TOOL_OPTIONS"] = _java_options(deployment)
    _python, _lock_program, _users, *command = suite.command(run)
    with (deployment.directory / f"{library}.log").open("w") as log:
        return Adapter(command, env=variables, stderr=log)


def _java_options(deployment: Deployment) -> str:
    """Return the options of a JVM that trusts the cluster's CA, and leaves CPU time for the nodes."""
    store, password = deployment.directory / "truststore.p12", "changeit"
    if not store.exists():
        authority = deployment.certificates.client_files.authority
        options = ["-file", authority, "-keystore", store, "-storepass", password]
        subprocess.run(
            ["keytool", "-importcert", "-noprompt", *options], check=True, capture_output=True
        )
    return (
        "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC "
        f"-Djavax.net.ssl.trustStore={store} -Djavax.net.ssl.trustStorePassword={password}"
    )
