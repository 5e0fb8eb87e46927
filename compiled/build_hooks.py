"""Hatchling hooks that build the enclosing repository's package, and add the compiled (mypyc) modules.

The version ends in `+compiled`, so that pip replaces an installed pure-Python package of the same release.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

_REPOSITORY = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(_REPOSITORY / "scripts"))

import build_hook  # noqa: E402 (needs the path above)
import check_python  # noqa: E402

_PROJECT = build_hook.full_package().raw_config["project"]
_COMPILER_INPUTS = (
    "pyproject.toml",
    "scripts/compile_modules.py",
    "scripts/early_binding.py",
    "scripts/machine_code.h",
)
"""The files that a compilation needs besides the package. pyproject.toml has mypy's settings."""


class Metadata(MetadataHookInterface):
    """A metadata hook that copies the metadata of the pure-Python package."""

    def update(self, metadata: dict[str, Any]) -> None:
        metadata.update({key: _PROJECT[key] for key in metadata["dynamic"] if key in _PROJECT})
        metadata["version"] = f"{build_hook.full_package().metadata.version}+compiled"
        readme = (_REPOSITORY / _PROJECT["readme"]).read_text("utf-8")
        metadata["readme"] = {"text": readme, "content-type": "text/markdown"}


class Compile(build_hook.BuildHook):
    """A build hook that compiles a temporary copy of the package. A failed compilation fails the build."""

    def dependencies(self) -> list[str]:
        """Return mypyc and the run-time dependencies, whose types mypyc reads."""
        build_hook.reject_python(check_python.version_problem() or check_python.build_problem())
        if build_hook.prebuilt_modules():
            return []
        return [*_PROJECT["dependencies"], *_PROJECT["optional-dependencies"]["compile"]]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the package's files and its compiled modules to the wheel."""
        if version == "editable":
            sys.exit("resplock: the compiled package cannot be editable; use `make compile`")
        if self.target_name != "wheel":
            sys.exit(
                "resplock: this directory builds only wheels; the repository's sdist includes it"
            )
        super().initialize(version, build_data)
        sources = build_hook.full_package().recurse_included_files()
        files = {file.path: file.distribution_path for file in sources}
        build_data["force_include"].update(files)
        build_data["extra_metadata"][str(_REPOSITORY / "LICENSE")] = "licenses/LICENSE"
        if not build_hook.prebuilt_modules():
            modules = _compile([*files.values(), *_COMPILER_INPUTS], self.scratch / "source")
            build_hook.add_compiled_modules(modules, build_data)


def _compile(files: list[str], copy: Path) -> Path:
    """Copy `files` from the repository to `copy` and compile them. Return the directory of the result."""
    for name in files:
        (copy / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(_REPOSITORY / name, copy / name)
    # Keep the inherited PYTHONPATH, because pip uses it to set up the isolated build environment.
    path = os.pathsep.join(filter(None, [str(copy), os.environ.get("PYTHONPATH")]))
    command = [sys.executable, str(copy / "scripts" / "compile_modules.py")]
    if subprocess.run(command, env={**os.environ, "PYTHONPATH": path}, check=False).returncode:
        sys.exit(
            "resplock: compilation failed; see the errors above. For the pure-Python build, which needs no "
            "compiler, install the repository itself instead of its `compiled` directory."
        )
    builds = copy / "build" / "machine-code"
    return builds / (builds / "current").read_text()
