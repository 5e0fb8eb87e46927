"""Execute a Containerfile in chroot directories, on machines that cannot run containers. Requires root.

usage: follow_containerfile.py CONTAINERFILE CONTEXT BASE PLACE
       follow_containerfile.py CONTAINERFILE

CONTEXT is the build context for COPY, and BASE is the root file system that every FROM starts from. It must
have the Debian release that FROM names; the second form prints that release's codename, for debootstrap.
conda-forge's Python stands in for that of the base image, so this needs micromamba.
Each stage becomes a directory in PLACE, numbered from 0. In the last stage, /start runs the image's
entry point with the arguments that it is given.
"""

import argparse
import json
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from string import Template

IGNORED_INSTRUCTIONS = {"CMD", "EXPOSE", "HEALTHCHECK", "STOPSIGNAL", "VOLUME"}
"""Instructions that only provide metadata for the container runtime, and are ignored."""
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


@dataclass
class Stage:
    """A build stage, which starts at a FROM instruction."""

    tree: Path
    directory: str = "/"
    settings: dict[str, str] = field(
        default_factory=lambda: {
            "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        }
    )
    user: str = "0"

    def run(self, command: str) -> None:
        """Run a shell command in a chroot of the stage's root file system."""
        settings = [f"{name}={value}" for name, value in self.settings.items()]
        inside = ["chroot", self.tree, "env", "-C", self.directory, *settings, "sh", "-c", command]
        mount = 'mount -t proc proc "$1/proc" && shift && exec "$@"'
        subprocess.run(
            ["unshare", "--mount", "sh", "-c", mount, "-", self.tree, *inside], check=True
        )

    def copy(self, source: Path, target: str) -> None:
        """Copy the contents of the directory `source` to `target` in the stage."""
        into = self.tree / target.lstrip("/")
        into.mkdir(parents=True, exist_ok=True)
        subprocess.run(["cp", "-a", f"{source}/.", into], check=True)

    def write_start(self, program: list[str]) -> None:
        """Write /start, which runs the ENTRYPOINT with the stage's environment and user."""
        exports = "".join(
            f"export {name}={shlex.quote(it)}\n" for name, it in self.settings.items()
        )
        user = ["setpriv", f"--reuid={self.user}", f"--regid={self.user}", "--clear-groups"]
        start = self.tree / "start"
        start.write_text(f'#!/bin/sh\n{exports}exec {shlex.join(user + program)} "$@"\n')
        start.chmod(0o755)


def add_python(image: str, tree: Path) -> None:
    """Add to a minimal Debian what `image` has in addition, if that is one of Python's images."""
    if "/python:" not in image:
        return
    # Not in /usr/local, as in the real image, where conda-forge's libraries would hide Debian's.
    fetch = Path(__file__).with_name("fetch-python")
    subprocess.run([fetch, tree.resolve() / "opt/python", "/opt/python"], check=True)
    Stage(tree).run(
        "ln -s /opt/python/bin/python3 /usr/local/bin/ && apt-get update && "
        "DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends ca-certificates"
    )


def execute(text: str, context: Path, base: Path, output_dir: Path) -> None:
    """Execute the instructions of a Containerfile, with `base` in place of its base image."""
    stages: dict[str, Stage] = {}
    for name, rest in instructions(text):
        words = rest.split()
        match name:
            case "FROM":
                tree = output_dir / str(len(stages))
                stage = stages[words[-1]] = Stage(tree)
                subprocess.run(["cp", "-a", base, tree], check=True)
            case "RUN":
                stage.run(rest)
            case "COPY" if words[0].startswith("--from="):
                origin = stages[words[0].removeprefix("--from=")]
                stage.copy(origin.tree / words[1].lstrip("/"), words[2])
            case "COPY":
                stage.copy(context / words[0], words[1])
            case "WORKDIR":
                stage.directory = rest
            case "ENV":
                for each in words:
                    key, _, value = each.partition("=")
                    stage.settings[key] = Template(value).substitute(stage.settings)
            case "USER":
                stage.user = rest
            case "ENTRYPOINT":
                stage.write_start(json.loads(rest))
            case _:
                assert name in IGNORED_INSTRUCTIONS, f"unsupported instruction: {name} {rest}"


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("containerfile", type=Path)
    parser.add_argument("directories", type=Path, nargs="*")
    options = parser.parse_args()
    text = options.containerfile.read_text()
    image = base_image(text)
    if not options.directories:
        sys.stdout.write(f"{CODENAMES[image]}\n")
        return
    context, base, output_dir = options.directories
    if f"VERSION_CODENAME={CODENAMES[image]}" not in (base / "etc/os-release").read_text().split():
        sys.exit(f"FROM names {image}, but {base} is not Debian {CODENAMES[image]}")
    add_python(image, base)
    execute(text, context, base, output_dir)


if __name__ == "__main__":
    main()
