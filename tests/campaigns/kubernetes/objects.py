"""The Kubernetes objects that the chart renders."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from tests.campaigns.kubernetes.chart import CHART, helm

Objects = dict[str, Any]
"""Kubernetes objects by KIND/NAME."""


class UniqueKeys(yaml.SafeLoader):
    """Rejects duplicate keys, as Kubernetes does."""

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        mapping = super().construct_mapping(node, deep)
        assert len(mapping) == len(node.value), f"duplicate key {node.start_mark}"
        return mapping


def parse(text: str) -> Objects:
    objects = filter(None, yaml.load_all(text, UniqueKeys))
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects}


def with_secret(values: str) -> str:
    """Return values that name the documented cluster secret, unless they set `clusterSecret`."""
    secret = {"clusterSecret": {"existingSecret": "resplock-cluster"}}
    return yaml.safe_dump(secret | (yaml.safe_load(values) or {}))


def render(
    values: str = "", *flags: str, release: str = "resplock", chart: Path = CHART
) -> Objects:
    """Render a chart in the namespace `locks`. Raises Rejected."""
    if "clusterSecret" in (chart / "values.yaml").read_text():  # not in 0.12.0
        values = with_secret(values)
    return parse(helm("template", release, chart, "-n", "locks", "-f", "-", *flags, stdin=values))


def pods(objects: Objects) -> Iterator[Any]:
    """Yield all pods and pod templates."""
    for each in objects.values():
        template = each.get("spec", {}).get("jobTemplate", each).get("spec", {}).get("template")
        if template or each["kind"] == "Pod":
            yield template or each
