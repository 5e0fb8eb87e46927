"""The known nodes of the cluster, and the order in which to try them.

Pure. All users share one instance, which contains only addresses and no lock data.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

_KNOWN_MAX = 100
"""The maximum number of discovered addresses. A cluster has far fewer nodes."""


class Node(NamedTuple):
    """The client address of a node."""

    host: str
    port: int


class Nodes:
    """The configured seed nodes, and the members discovered through them."""

    def __init__(self, given: Mapping[Node, Mapping[str, Any]]) -> None:
        """given: at least one seed node, each with its redis-py connection arguments.

        Discovered nodes use the arguments of the first seed node.
        """
        self._given = given
        self._shared = next(iter(given.values()))
        self._found: tuple[Node, ...] = ()
        self._first: Node = next(iter(given))

    def arguments(self, node: Node) -> dict[str, Any]:
        """Return the redis-py connection arguments for a node."""
        return {**self._given.get(node, self._shared), "host": node.host, "port": node.port}

    def in_order(self) -> list[Node]:
        """Return the nodes in the order in which to try them: the leader first, if it is known."""
        return list(dict.fromkeys((self._first, *self._found, *self._given)))

    def found(self, members: Iterable[Node]) -> None:
        """Replace the discovered nodes with the cluster's current members."""
        self._found = tuple(members)[:_KNOWN_MAX]

    def prefer(self, node: Node) -> None:
        """Try this node first from now on, because it is the leader or replied when others did not."""
        self._first = node
