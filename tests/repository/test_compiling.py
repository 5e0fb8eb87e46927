"""`scripts/compile_modules.py` fixes or rejects what mypyc would compile incorrectly."""

import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT

COMPILE = """
import sys
sys.path[:0] = ["scripts", "."]
import compile_modules
compile_modules.GROUPS = {"trial": ("trial.py",)}
compile_modules.main()
"""

TYPES = {
    "bytes": "bytes",
    "bytearray": "bytearray",
    "str": "str",
    "list": "list[int]",
    "tuple": "tuple[int, ...]",
}
PARTS = """
def parts_of_{name}(it: {type}, a: int, b: int) -> list[Callable[[], object]]:
    return [lambda: it[a:b], lambda: it[a:], lambda: it[:b], lambda: it[1:-1], lambda: it[-1:1]]

def item_of_{name}(it: {type}, a: int) -> object:
    try:
        return it[a]
    except IndexError:
        return None
"""
COMPARE = """
import sys
from itertools import product
from resplock import compiled
compiled.choose()
from resplock import trial
assert not trial.__file__.endswith(".py"), trial.__file__
numbers = [*range(-6, 7), 2**62 - 1, 2**62, 2**64, -(2**62), -(2**62) - 1, -(2**64)]
for size, a, b in product(range(5), numbers, numbers):
    values = range(97, 97 + size)
    text = bytes(values).decode()
    for it in (bytes(values), bytearray(values), text, list(values), tuple(values)):
        kind = type(it).__name__
        parts = [part() for part in getattr(trial, f"parts_of_{kind}")(it, a, b)]
        assert parts == [it[a:b], it[a:], it[:b], it[1:-1], it[-1:1]], (it, a, b, parts)
        if abs(a) < 2**62:
            item = it[a] if -size <= a < size else None
            assert getattr(trial, f"item_of_{kind}")(it, a) == item, (it, a)
"""


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A repository with one module to compile, which has to be written yet."""
    for name in (
        "scripts/compile_modules.py",
        "scripts/early_binding.py",
        "scripts/machine_code.h",
        "resplock/compiled.py",
        "resplock/system/memory.py",
    ):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "resplock" / "__init__.py").touch()
    return tmp_path


def run(clone: Path, program: str) -> subprocess.CompletedProcess[str]:
    words = [sys.executable, "-c", program]
    return subprocess.run(words, cwd=clone, capture_output=True, text=True)


@pytest.mark.timeout(300)
def test_compiled_slices_and_indexing_match_python(clone: Path) -> None:
    """Without the header, a slice of bytes that ends before it begins is a SystemError."""
    functions = [PARTS.format(name=name, type=type) for name, type in TYPES.items()]
    head = "from collections.abc import Callable\n"
    (clone / "resplock" / "trial.py").write_text(head + "".join(functions))
    compiling = run(clone, COMPILE)
    assert not compiling.returncode, compiling.stderr
    comparing = run(clone, COMPARE)
    assert not comparing.returncode, comparing.stderr


@pytest.mark.timeout(300)
def test_multiply_add_is_not_fused_even_with_full_optimization(clone: Path) -> None:
    """On a CPU with fused multiply-add, GCC would make Lua's `1 % 0.1` negative instead of 0."""
    (clone / "resplock" / "trial.py").write_text(
        "def remainder(left: float, times: float, right: float) -> float:\n"
        "    return left - times * right\n"
    )
    optimize = 'compile_modules.FLAGS = ("-O2", "-march=native")\ncompile_modules.main()'
    compiling = run(clone, COMPILE.replace("compile_modules.main()", optimize))
    assert not compiling.returncode, compiling.stderr
    imports = COMPARE[: COMPARE.index("numbers =")]
    assert run(clone, imports + "print(trial.remainder(1.0, 10.0, 0.1))").stdout == "0.0\n"


RECORDS = """
import enum
from typing import final

@final
class Grant:
    token = 7

@final
class Denial:
    reason = "held"

class Color(enum.Enum):
    RED = 1

NAMES = {"é": Grant}
LIMIT = 3
"""
USES_RECORDS = """
from resplock import records
from resplock.records import NAMES, Color, Denial, Grant

TABLE = [1]

def describe(answer: Grant | Denial) -> object:
    if type(answer) is not Grant:
        return answer.reason
    return (answer.token, "é", type(records.Denial()) is Denial, NAMES["é"] is Grant, Color.RED, TABLE)

def shadow(Grant: int) -> int:
    return Grant + records.LIMIT

def fail() -> None:
    raise KeyError(Grant)
"""
REPLACE_NAMES = """
import traceback
from resplock import compiled
compiled.choose()
from resplock import records, trial
assert not trial.__file__.endswith(".py"), trial.__file__
grant, denial, red = records.Grant(), records.Denial(), records.Color.RED
records.Denial = trial.Denial = trial.Grant = trial.NAMES = trial.Color = trial.TABLE = None
records.LIMIT = 4
assert trial.describe(grant) == (7, "é", True, True, red, [1])
assert trial.describe(denial) == "held"
assert trial.shadow(1) == 5
try:
    trial.fail()
except KeyError as error:
    print(traceback.extract_tb(error.__traceback__)[-1].line)
"""


@pytest.mark.timeout(300)
def test_globals_other_than_numbers_are_bound_early(clone: Path) -> None:
    (clone / "resplock" / "records.py").write_text(RECORDS)
    (clone / "resplock" / "trial.py").write_text(USES_RECORDS)
    compiling = run(clone, COMPILE)
    assert compiling.returncode == 0, compiling.stderr
    replacing = run(clone, REPLACE_NAMES)
    assert replacing.stdout == "raise KeyError(Grant)\n", replacing.stderr


@pytest.mark.slow
def test_mypyc_warning_fails_compilation(clone: Path) -> None:
    """Also on the second run, when mypyc itself is silent."""
    (clone / "resplock" / "trial.py").write_text(
        "def each(numbers: list[int]) -> object:\n    return iter(number for number in numbers)\n"
    )
    for _ in range(2):
        compiling = run(clone, COMPILE)
        assert compiling.returncode == 3
        assert "trial.py:2: warning: Treating generator comprehension as list" in compiling.stderr
    assert not (clone / "build" / "machine-code" / "current").exists()


COMPILE_RELEASE = COMPILE.replace(
    "compile_modules.main()",
    "import compile_release\ncompile_modules.main(compile_release.compile_with_profile)",
)
TRAINING = """
import subprocess, sys
call = "from resplock import compiled; compiled.choose(); from resplock import trial; trial.double(1)"
subprocess.run([sys.executable, "-c", call], cwd=sys.argv[1], check=True)
"""


def compile_release(clone: Path, training: str) -> subprocess.CompletedProcess[str]:
    """Run the release build of one module, with this program in place of `bench.training`."""
    shutil.copy(ROOT / "scripts" / "compile_release.py", clone / "scripts")
    (clone / "resplock" / "trial.py").write_text("def double(x: int) -> int:\n    return 2 * x\n")
    (clone / "bench").mkdir()
    (clone / "bench" / "__init__.py").touch()
    (clone / "bench" / "training.py").write_text(training)
    return run(clone, COMPILE_RELEASE)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_release_build_is_compiled_and_not_instrumented(clone: Path) -> None:
    compiling = compile_release(clone, TRAINING)
    assert not compiling.returncode, compiling.stderr
    assert "compiling again, with the profile" in compiling.stderr
    imports = COMPARE[: COMPARE.index("numbers =")]
    assert run(clone, imports + "print(trial.double(21))").stdout == "42\n"
    modules = list((clone / "build" / "machine-code").rglob("*.so"))
    assert modules
    assert not [module for module in modules if b".gcda" in module.read_bytes()]


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("training", "error"), [("raise SystemExit(2)", "training load"), ("", "no profile")]
)
def test_release_build_fails_without_profile(clone: Path, training: str, error: str) -> None:
    compiling = compile_release(clone, training)
    assert compiling.returncode == 1
    assert error in compiling.stderr
    assert not (clone / "build" / "machine-code" / "current").exists()


C_COMPILER = """#!/bin/sh
# Logs each group that it compiles. While the file `interrupt` exists, it kills the build at the second one.
case "$*" in *" -c "*__native_resplock_*)
    [ -e interrupt ] && [ -s compiled ] && kill -9 $PPID && exit 1
    echo "$*" | sed 's/.*__native_resplock_\\([a-z]*\\).*/\\1/' >>compiled
esac
while [ "$1" != -o ]; do shift; done
echo "$2" >"$2"
"""
COMPILE_TWO_GROUPS = """
import os, sys
os.environ["CC"] = os.path.abspath("cc")
sys.path[:0] = ["scripts", "."]
import compile_modules
compile_modules.GROUPS = {"one": ("one.py",), "two": ("two.py",)}
compile_modules.main(lambda *arguments: compile_modules.compile_into(*arguments, jobs=1))
"""


@pytest.mark.timeout(300)
@pytest.mark.parametrize("is_edited", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_killed_build_is_not_used_and_resumes_unless_source_changed(
    clone: Path, is_edited: bool
) -> None:
    (clone / "cc").write_text(C_COMPILER)
    (clone / "cc").chmod(0o755)
    (clone / "resplock" / "one.py").write_text("def f(x: int) -> int:\n    return 2 * x + 1\n")
    (clone / "resplock" / "two.py").touch()
    builds = clone / "build" / "machine-code"
    (clone / "interrupt").touch()
    assert run(clone, COMPILE_TWO_GROUPS).returncode == -signal.SIGKILL
    assert not (builds / "current").exists()

    (clone / "interrupt").unlink()
    if is_edited:
        (clone / "resplock" / "one.py").write_text("def f(x: int) -> int:\n    return 30 * x + 1\n")
    resumed = run(clone, COMPILE_TWO_GROUPS)
    assert not resumed.returncode, resumed.stderr
    assert (clone / "compiled").read_text().split() == ["one"] * (1 + is_edited) + ["two"]
    current = builds / (builds / "current").read_text()
    assert len(list(current.rglob("*.so"))) == 4  # each group, and its module's loader
    assert [each for each in builds.iterdir() if each.is_dir()] == [current]


def test_progress_is_weighted_by_size_of_c_files(clone: Path) -> None:
    program = """
import sys
sys.path.insert(0, "scripts")
from compile_modules import Build, Extension, Path

class Printing:
    step = property(fset=lambda _, text: print(text))

sizes = {"resplock_locks__mypyc": 750, "resplock_server__mypyc": 249, "loader": 1}
for name, size in sizes.items():
    Path(f"{name}.c").write_text(" " * size)
command = Build([Extension(name, [f"{name}.c"]) for name in sizes], Printing())
command.ensure_finalized()
command.run()
"""
    building = run(clone, program)
    assert not building.returncode, building.stderr
    locks, server, loader = building.stdout.splitlines()[::2]
    assert "locks (75%" in locks
    assert server.endswith("75% done")
    assert "1 small" in loader


@pytest.mark.parametrize(("memory_gib", "jobs"), [(0.5, 1), (2, 1), (4, 3), (256, 16)])
def test_concurrent_compilers_fit_into_memory_limit(memory_gib: float, jobs: int) -> None:
    code = f"""
import os, sys
sys.path[:0] = ["scripts", "."]
import compile_modules
os.process_cpu_count, compile_modules.available_bytes = lambda: 16, lambda: {int(memory_gib * 2**30)}
print(compile_modules.default_jobs())
"""
    assert int(subprocess.check_output([sys.executable, "-c", code], cwd=ROOT)) == jobs
