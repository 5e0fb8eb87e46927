"""Applications that follow the manual with plain commands, because no lock class sends them."""

import asyncio
from contextlib import suppress
from itertools import cycle

from redis import RedisError
from redis.asyncio import Connection

from resplock.client.protocol.commands import fields
from resplock.client.protocol.hold import margin_s
from tests.framework.beliefs import Hold, Terms
from tests.simulation.sim.client.application import Application, LockSpec
from tests.simulation.sim.environment.frontend import PORT

_TTL_S = 5
_REPLY_TIMEOUT_S = 1.0


async def hold_until_disconnect(app: Application, request: str, work_s: float) -> None:
    """Acquire the lock `a` with ONCLOSE RELEASE, retrying on the next node, and release it by closing."""
    cluster, beliefs = app.cluster, app.cluster.beliefs
    asked, owner = beliefs.asking(cluster.now_ms), f"{app.name}/{request}"
    deadline_ms = asked.at_ms + (_TTL_S - margin_s(_TTL_S)) * 1000 / app.loop.rate
    command = ("LOCK.ACQUIRE", "a", owner, "TTL", _TTL_S * 1000, "ONCLOSE", "RELEASE")
    for host in cycle(cluster.hosts()):
        connection = Connection(host=host.id, port=PORT, socket_timeout=_REPLY_TIMEOUT_S)
        try:
            await connection.connect()
            socket = connection._writer.transport.socket
            await connection.send_command(*command, "REQUEST", request)
            reply = fields(await connection.read_response())
            if reply["status"] == "granted":
                hold = Hold(owner, "a", reply["version"])
                beliefs.began(cluster.now_ms, hold, asked, deadline_ms, Terms(connection=socket))
                cluster.check_holds_exist()
                cluster.coverage["onclose"] += 1
                app.checkpoint()
                await asyncio.sleep(work_s)
                beliefs.released(hold)
            return
        except RedisError:
            await asyncio.sleep(0.1)
        finally:
            await connection.disconnect(nowait=True)


async def replace_in_transaction(app: Application, work_s: float) -> None:
    """Hold the lock `a`, and turn it into a string lock in a transaction that has a LOCK command."""
    lock = await app.acquire(LockSpec(ttl_s=30.0, options={"auto_renew": False}))
    if lock is None:
        return
    await asyncio.sleep(work_s)
    app.hand_over(lock)
    pipeline = app.clients[0].pipeline(transaction=True)
    pipeline.delete("a")
    pipeline.execute_command("LOCK.RENEW", "b", lock.token)
    pipeline.set("a", app.name, px=1000)
    with suppress(RedisError):
        await pipeline.execute(raise_on_error=False)
