"""Run the client's tests on other versions of Python, against servers that run on this one.

usage: .venv/bin/python -m tests.clients.python_versions [--python VERSION]... [PYTEST_ARGUMENT]...

The default is the newest release, which cannot run the server. An interpreter comes from PATH, or else
from conda-forge, and gets a virtual environment in .tools/pythons with the newest packages that support it.
A version that cannot be installed counts as a failure.
"""

import argparse
import subprocess
import sys
from pathlib import Path

from tests import ROOT
from tests.framework.fetching import CannotFetch, find_interpreter
from tests.framework.process import environment

VERSIONS = ("3.15",)
PACKAGES = (
    *("redis", "hiredis", "click"),
    *("pytest", "pytest-asyncio", "pytest-timeout", "pytest-xdist"),
    *("fastapi", "httpx", "django", "flask", "celery", "valkey", "wrapt"),
)
NEED_SERVER_PACKAGE = (
    "runtime/test_nodes.py::TestErrorKinds::test_every_server_error_code_is_classified",
    "applications/test_import.py::test_package_and_server_do_not_import_redis_py[import resplock.server.app]",
    "applications/test_frameworks.py::test_documented_fastapi_application_passes_its_tests",
    *(
        f"locks/test_errors.py::test_commands_mention_missing_colon[{command}]"
        for command in ("status", "backup", "migrate")
    ),
)
"""The tests that import the server's code, which these environments cannot run."""

_TESTS = "tests/clients/python"
_ENVIRONMENTS = ROOT / ".tools" / "pythons"


def prepare(version: str) -> Path:
    """Return the interpreter of an environment with the test packages and this checkout's client."""
    directory = _ENVIRONMENTS / version
    python, stamp = directory / "bin" / "python", directory / "installed"
    contents = "\n".join([str(ROOT), *PACKAGES])
    if not (python.exists() and stamp.exists() and stamp.read_text() == contents):
        subprocess.run([find_interpreter(version), "-m", "venv", "--clear", directory], check=True)
        pip = (python, "-m", "pip", "--disable-pip-version-check", "--quiet")
        subprocess.run([*pip, "install", "--no-compile", *PACKAGES], check=True)
        site_packages = directory / "lib" / f"python{version}" / "site-packages"
        (site_packages / "resplock.pth").write_text(f"{ROOT}\n")
        stamp.write_text(contents)
    return python


def run_tests(python: Path, arguments: list[str]) -> bool:
    """Run the tests that `arguments` name, or else all of the client's. Return whether they passed."""
    has_paths = any(word.startswith("tests/") for word in arguments)
    command = [
        *(python, "-m", "pytest", "-p", f"{__package__}.client_only", "-p", "no:cacheprovider"),
        *(
            f"--rootdir={ROOT}",
            f"--confcutdir={ROOT / _TESTS}",
            f"--server-python={sys.executable}",
        ),
        *(f"--deselect={_TESTS}/{test}" for test in NEED_SERVER_PACKAGE),
        *([] if has_paths else [_TESTS]),
        *arguments,
    ]
    return not subprocess.run(command, cwd=ROOT, env=environment()).returncode


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--python", action="append", metavar="VERSION")
    options, arguments = parser.parse_known_args()
    results = {}
    for version in options.python or VERSIONS:
        try:
            results[version] = "passed" if run_tests(prepare(version), arguments) else "FAILED"
        except (CannotFetch, subprocess.CalledProcessError) as error:
            results[version] = f"FAILED to install: {error}"
    for version, result in results.items():
        sys.stdout.write(f"Python {version}: {result}\n")
    return int(set(results.values()) != {"passed"})


if __name__ == "__main__":
    sys.exit(main())
