"""Compile the server's hot-path modules with profile-guided optimization, for the packages and the image.

usage: .venv/bin/python scripts/compile_release.py

This compiles an instrumented build, runs `bench.training` on it, and compiles again with the recorded
profile. The result replaces the checkout's compiled build, like that of `compile_modules`, whose flags it
extends. It takes several times as long, and needs GCC; another compiler produces the normal build.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import compile_modules
from compile_modules import FLAGS, GROUPS, ROOT, Progress, compile_into, compiler_flags

from resplock.compiled import CURRENT, MADE

OPTIMIZE = "-O2"
"""Both compilations need the same level, or the profile would not match the code."""


def compile_with_profile(directory: Path, progress: Progress) -> None:
    """Record a profile, and write the optimized extension modules to `directory`."""
    if not set(FLAGS) <= set(compiler_flags()):
        progress.report("compiling without profile-guided optimization, which needs GCC")
        compile_into(directory, progress)
        return
    progress.report("the release build compiles twice with -O2, which takes several times as long")
    with tempfile.TemporaryDirectory(prefix="resplock-profile-") as scratch:
        profile = record_profile(Path(scratch), progress)
        progress.report("compiling again, with the profile")
        flags = (
            OPTIMIZE,
            f"-fprofile-use={profile}",
            "-fprofile-correction",  # threads update the counters without synchronization
            "-Wno-missing-profile",  # the training does not import every module
        )
        compile_into(directory, progress, flags)


def record_profile(checkout: Path, progress: Progress) -> Path:
    """Train an instrumented build in a copy of the package, and return the directory of its profile.

    The copy keeps other servers of this checkout from starting with the instrumented build.
    """
    profile = checkout / "profile"
    shutil.copytree(ROOT / "resplock", checkout / "resplock")
    instrumented = checkout / MADE.relative_to(ROOT) / "instrumented"
    compile_into(instrumented, progress, (OPTIMIZE, f"-fprofile-generate={profile}"))
    (checkout / CURRENT.relative_to(ROOT)).write_text(instrumented.name)
    progress.step = "recording the profile"
    if subprocess.run([sys.executable, "-m", "bench.training", checkout], check=False).returncode:
        sys.exit("compile: error: the instrumented build failed under its training load; see above")
    for group in GROUPS:
        if not any(profile.rglob(f"*__native_resplock_{group}.gcda")):
            sys.exit(f"compile: error: the training recorded no profile of the group {group}")
    return profile


if __name__ == "__main__":
    compile_modules.main(compile_with_profile)
