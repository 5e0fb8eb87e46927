"""A server whose client sends pipelines, and the per-user limits that reject them temporarily."""

from contextlib import contextmanager

from resplock.types import key_of
from tests.unit.server.fakes import FakeServer


def encode_pipeline(pipeline):
    """Encode commands that are separated by semicolons as inline commands."""
    return pipeline.replace("; ", "\r\n").encode() + b"\r\n"


def errors_in(replies):
    return [str(reply) for reply in replies if isinstance(reply, Exception)]


class World:
    """A server, and a client that is logged in as `default`."""

    def __init__(self):
        self.server = FakeServer()
        self.engine, self.node = self.server.engine, self.server.engine.node
        self.admin, self.client = self.server.connect(), self.server.connect()
        self.send("ACL SETUSER other on nopass ~* &* +@all; AUTH other x", self.admin)

    def send(self, pipeline, client=None):
        client = client or self.client
        client.send(encode_pipeline(pipeline))
        self.server.settle()
        return client.take()

    def state(self):
        """Return all that a client can change about its connection."""
        connection, clients = self.client.connection, self.server.clients
        session = vars(connection.session) | {"last": None, "missed_changes": None}
        return (
            session | {"transaction": session["transaction"] is not None},
            (connection.user_name, connection.protocol_version, connection.output.is_skipping),
            (connection in clients.monitors, clients.lock_events.watched_owners(connection)),
            clients.liveness.has_timed_out(connection, 10**12),
        )

    def stored(self):
        return {key_of(name) for name, _ in self.engine.table.locks}


@contextmanager
def at_limit(world, user, rule, flood):
    """Set one of the user's limits to 1, and exceed it with the pipeline `flood`."""
    world.send(f"ACL SETUSER {user} {rule}=1", world.admin)
    errors = errors_in(world.send(flood, world.server.connect()))
    assert errors[-1].startswith("BUSY"), errors
    yield
    world.send(f"ACL SETUSER {user} {rule}=0", world.admin)


@contextmanager
def max_commands(world):
    """Keep the default user above its command rate limit."""
    with at_limit(world, "default", "max-commands", "GET k; GET k"):
        assert errors_in(world.send("PING; " * 20 + "PING")), "no command was rejected"
        yield
