"""Stand-ins for the base images that a Containerfile names, so that no registry is needed."""

import re
import subprocess
import sys
from pathlib import Path
from string import Template

from tests import ROOT

CODENAMES = {
    "docker.io/library/python:3.14-slim-trixie": "trixie",
    "docker.io/library/debian:12-slim": "bookworm",  # of the previous release, for `make kubernetes`
}
"""The base images for which a root file system from debootstrap can stand in."""


def instructions(text: str) -> list[tuple[str, str]]:
    """Return the name and the rest of each instruction in a Containerfile."""
    lines = re.sub(r"\\\n|^#.*\n", "", text, flags=re.MULTILINE).splitlines()
    return [line.partition(" ")[::2] for line in lines if line]


def base_image(text: str) -> str:
    """Return the image that all stages start from, which is a key of CODENAMES, or exit."""
    values = dict(rest.partition("=")[::2] for name, rest in instructions(text) if name == "ARG")
    images = {
        Template(rest.split()[0]).substitute(values)
        for name, rest in instructions(text)
        if name == "FROM"
    }
    if len(images) != 1 or not images <= set(CODENAMES):
        found, known = ", ".join(sorted(images)), " or ".join(CODENAMES)
        sys.exit(f"FROM names {found}, but all stages must start from either {known}")
    return images.pop()


def add_python(image: str, tree: Path) -> None:
    """Add to a minimal Debian what `image` has in addition, if that is one of Python's images."""
    if "/python:" not in image:
        return
    # Not in /usr/local, as in the real image, where conda-forge's libraries would hide Debian's.
    fetch = ROOT / "scripts" / "fetch-python"
    subprocess.run([fetch, tree.resolve() / "opt/python", "/opt/python"], check=True)
    steps = (
        "export PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive && "
        "ln -s /opt/python/bin/python3 /usr/local/bin/ && "
        "apt-get update && apt-get install --yes --no-install-recommends ca-certificates"
    )
    inside = 'mount -t proc proc "$0/proc" && exec chroot "$0" /bin/sh -c "$1"'
    subprocess.run(["unshare", "--mount", "sh", "-c", inside, tree, steps], check=True)
