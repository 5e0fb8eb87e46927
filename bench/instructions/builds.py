"""Which build is counted, and the toolchain that made it."""

import os
import platform
import re
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

from bench.instructions.cluster import find_valgrind
from bench.instructions.report import ARCHITECTURE
from bench.systems.servers import ROOT, BenchError, Build, data_parent, output_of
from resplock.compiled import CURRENT

_PACKAGES = ("mypy", "msgspec", "uvloop", "rocksdict")
"""mypy has the compiler mypyc, and the others run in every cycle."""
_COMPILER = re.compile(rb"\0(GCC: \([^\0]*|[\w ]*clang version [^\0]*)")
"""How compilers name themselves in an ELF file's .comment section."""


def is_release_build(build: Build) -> bool:
    """Return whether `make compile-release` made the checkout's current build."""
    optimized, compiled = (build.root / "build" / name for name in (".optimized", ".compiled"))
    # That target gives both files the same time, and `make compile` updates only the second.
    return optimized.exists() and optimized.stat().st_mtime >= compiled.stat().st_mtime


def compile_copy(build: Build) -> Build:
    """Compile a copy of a checkout as `make compile` does, and return it. Raises BenchError.

    The release build's counts depend on its training run, and are low enough to hide a rise. Replacing that
    build would make the rest of the release check test the wrong one.
    """
    copy = data_parent() / "plain-build"
    shutil.rmtree(copy, ignore_errors=True)
    for directory in ("resplock", "scripts"):
        shutil.copytree(build.root / directory, copy / directory)
    shutil.copy(build.root / "pyproject.toml", copy)
    print(f"{build.root} has the release build; compiling a copy in {copy}", file=sys.stderr)
    command = [sys.executable, str(copy / "scripts" / "compile_modules.py")]
    if subprocess.call(command, env=os.environ | {"PYTHONPATH": str(copy)}):
        raise BenchError(f"failed to compile {copy}")
    return Build(copy)


def toolchain_of(build: Build) -> dict[str, str]:
    """Return the versions of what determines a build's counts. Raises BenchError."""
    models = re.findall(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        ARCHITECTURE: platform.machine(),
        "CPU": models[0] if models else "unknown",  # selects glibc's and OpenSSL's routines
        "Python": f"{platform.python_version()} (built with {platform.python_compiler()})",
        "C compiler": _compilers_of(build) if build.is_compiled() else "none",
        **{name: version(name) for name in _PACKAGES},
        "glibc": platform.libc_ver()[1],
        "valgrind": output_of([find_valgrind("valgrind"), "--version"]).removeprefix("valgrind-"),
    }


def _compilers_of(build: Build) -> str:
    """Return the compiler that made the build, which may not be the one on PATH."""
    current = build.root / CURRENT.relative_to(ROOT)
    library = min(current.with_name(current.read_text()).glob("*.so"))
    names = {name.decode().replace(":", "") for name in _COMPILER.findall(library.read_bytes())}
    return " and ".join(sorted(names)) or "unknown"
