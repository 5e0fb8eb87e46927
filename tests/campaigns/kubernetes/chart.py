"""Render the Helm chart. As a program, regenerate the files that derive from it or that it copies."""

import os
import re
import subprocess
from pathlib import Path

from resplock.cli.serve import serve
from tests import ROOT

CHART = ROOT / "deploy" / "helm" / "resplock"
MANIFEST = ROOT / "deploy" / "kubernetes.yaml"
MANIFEST_VALUES = CHART.parent / "manifest-values.yaml"
PRODUCTION_VALUES = CHART / "values-production.yaml"
ALERTS = ROOT / "deploy" / "prometheus-alerts.yml"
ALERTS_COPY = CHART / "files" / ALERTS.name
"""A chart can read only its own files, and Helm warns about symbolic links."""
SETTINGS = CHART / "files" / "settings.txt"

_HEADER = """\
# Generated from deploy/helm by `make chart`. See docs/kubernetes.md, also before you upgrade or scale.
#
# A three-node cluster, which tolerates the loss of one node. Before you apply this file, push the image
# built from deploy/Containerfile, set `image` below, and create the password and the cluster secret:
# kubectl create secret generic resplock --from-literal=password=...
# kubectl create secret generic resplock-cluster --from-literal=secret="$(openssl rand -hex 32)"
# Clients connect to resplock:7379, or to resplock.NAMESPACE:7379 from another namespace. For TLS, see
# kubernetes-tls.yaml.
"""


class Rejected(Exception):
    """Helm failed. The message is its output."""


def helm(*words: str | Path, stdin: str = "") -> str:
    """Run Helm without the user's Kubernetes configuration, and return its output. Raises Rejected."""
    environment = os.environ | {"KUBECONFIG": str(CHART / "no-kubeconfig")}
    done = subprocess.run(
        ["helm", *words], input=stdin, env=environment, capture_output=True, text=True
    )
    if done.returncode:
        raise Rejected(done.stdout + done.stderr)
    return done.stdout


def manifest() -> str:
    """Return the text of deploy/kubernetes.yaml. It does not depend on the version of Helm."""
    rendered = helm("template", "resplock", CHART, "--no-hooks", "--values", MANIFEST_VALUES)
    text = re.sub(r"^(# Source: .*)?\n", "", rendered, flags=re.MULTILINE)
    return _HEADER + text.removeprefix("---\n")


def settings() -> str:
    """Return the names of the server's settings, one per line. The chart rejects any other name."""
    names = {each.name or "" for each in serve.params} - {"is_check"}
    return "".join(f"{name.replace('_', '-')}\n" for name in sorted(names))


if __name__ == "__main__":
    ALERTS_COPY.write_text(ALERTS.read_text())
    SETTINGS.write_text(settings())
    MANIFEST.write_text(manifest())
