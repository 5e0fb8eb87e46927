"""The server does without redis-py, and `import resplock` does not load it."""

import subprocess
import sys
from pathlib import Path

import pytest

import resplock


def loaded_by(code: str) -> set[str]:
    script = f"{code}\nimport sys\nprint(*sorted(sys.modules))"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split())


@pytest.mark.parametrize("code", ["import resplock", "import resplock.server.app"])
def test_package_and_server_do_not_import_redis_py(code: str) -> None:
    assert "redis" not in loaded_by(code)


def test_accessing_lock_class_imports_redis_py() -> None:
    assert {"redis", "resplock.client"} <= loaded_by("import resplock; resplock.Lock")


def test_package_has_py_typed_marker() -> None:
    """PEP 561."""
    assert (Path(resplock.__file__).parent / "py.typed").is_file()


def test_unknown_attribute_raises_attribute_error() -> None:
    with pytest.raises(AttributeError, match="has no attribute 'Key'"):
        _ = resplock.Key


def test_every_exported_name_resolves() -> None:
    assert set(resplock.__all__) <= set(dir(resplock))
    assert all(getattr(resplock, name) is not None for name in resplock.__all__)
