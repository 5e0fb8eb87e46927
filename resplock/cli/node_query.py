"""Query a running node's status with redis-py."""

from contextlib import ExitStack
from typing import cast

from resplock import levels
from resplock.cli.common.target import Target, is_denied
from resplock.cluster.status import NodeStatus, StatusUnavailable

_TIMEOUT_S = 2.0


def query_status(target: Target, keep_open: ExitStack | None = None) -> NodeStatus:
    """Return a node's reply to RAFT.STATUS, with a short timeout and no retries. Raises StatusUnavailable.

    keep_open: closes the connection, which is otherwise closed on return.
    """
    import redis  # expensive import that `serve` does not need

    try:
        with ExitStack() as own:
            client = (keep_open or own).enter_context(target.client(_TIMEOUT_S, retry=False))
            status = cast(NodeStatus, client.execute_command("RAFT.STATUS"))
    except redis.AuthenticationError as error:
        raise StatusUnavailable(target.explain(error), is_denied=True) from error
    except redis.TimeoutError as error:
        raise StatusUnavailable("timed out") from error
    except redis.RedisError as error:
        raise StatusUnavailable(target.explain(error), is_denied=is_denied(error)) from error
    if status.get("newest_level", 0) < levels.FLOOR:
        raise StatusUnavailable(f"it does not support feature level {levels.FLOOR}: upgrade it")
    return status
