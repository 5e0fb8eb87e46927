"""Install an ARM64 Python and C library, the aarch64 wheels and QEMU into .tools, without root.

QEMU is named on each command line, so nothing is registered with the kernel's binfmt_misc.
"""

import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from scripts.check_python import VERSION
from tests import ROOT
from tests.framework.fetching import fetch, fetch_debian_tree
from tests.framework.origins import Conda

_DIRECTORY = ROOT / ".tools" / "arm64"
_SUITE, _GLIBC_MINOR = "trixie", 41


def install() -> tuple[str, ...]:
    """Return the command that runs the ARM64 Python, which imports this checkout. Raises CannotFetch."""
    # Debian 13's QEMU is linked statically, so it runs on any distribution.
    qemu = fetch_debian_tree(["qemu-user"], _SUITE, "amd64", _DIRECTORY / "qemu")
    python = fetch(Conda(f"python={VERSION}", "linux-aarch64")).packages / f"python{VERSION}"
    system = fetch_debian_tree(["libstdc++6"], _SUITE, "arm64", _DIRECTORY / "debian")
    if not (system / "lib").exists():
        (system / "lib").symlink_to("usr/lib")  # where programs expect the dynamic linker
    return (
        *("env", f"PYTHONPATH={ROOT}:{_install_wheels()}", str(qemu / "usr/bin/qemu-aarch64")),
        *("-L", str(system), str(python)),
    )


def _install_wheels() -> Path:
    """Return a directory with the server's dependencies and pytest, in the versions of constraints.txt."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    requirements = [*project["dependencies"], "pytest"]
    constraints, target = ROOT / "constraints.txt", _DIRECTORY / "wheels"
    stamp, contents = target / "installed", f"{VERSION} {requirements}\n{constraints.read_text()}"
    if not (stamp.exists() and stamp.read_text() == contents):
        shutil.rmtree(target, ignore_errors=True)
        # pip accepts only the tags that it is given, and not those of older versions of glibc.
        tags = ["manylinux2014", *(f"manylinux_2_{minor}" for minor in range(17, _GLIBC_MINOR + 1))]
        command = [
            *(sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet", "install"),
            *(f"--target={target}", f"--constraint={constraints}", "--no-compile"),
            *("--only-binary=:all:", f"--python-version={VERSION}"),
            *(f"--platform={tag}_aarch64" for tag in tags),
        ]
        subprocess.run([*command, *requirements], check=True)
        stamp.write_text(contents)
    return target
