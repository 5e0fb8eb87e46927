"""Execute a Containerfile in chroot directories, on machines that cannot run containers. Requires root.

usage: follow_containerfile.py CONTAINERFILE CONTEXT BASE PLACE

CONTEXT is the build context for COPY, and BASE is the root file system that every FROM starts from.
Each stage becomes a directory in PLACE, numbered from 0. In the last stage, /start runs the image's
entry point with the arguments that it is given.
"""

from __future__ import annotations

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


def execute(text: str, context: Path, base: Path, output_dir: Path) -> None:
    """Execute the instructions of a Containerfile."""
    stages: dict[str, Stage] = {}
    for line in re.sub(r"\\\n|^#.*\n", "", text, flags=re.MULTILINE).splitlines():
        name, _, rest = line.partition(" ")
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
                assert not name or name in IGNORED_INSTRUCTIONS, f"unsupported instruction: {line}"


if __name__ == "__main__":
    containerfile, *directories = map(Path, sys.argv[1:])
    execute(containerfile.read_text(), *directories)
