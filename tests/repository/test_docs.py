"""The documentation: its links lead somewhere, and it names what exists.

tests/integration/operations/test_pages.py runs the examples.
"""

import re
import subprocess
from collections import Counter
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path

import click
import pytest

from resplock.cli import main
from resplock.resp.commands import find_by_full_name
from tests import ROOT
from tests.framework.releases import COMMITS

pytestmark = pytest.mark.fast


def files(*patterns: str) -> list[Path]:
    """Return the files that match these patterns. Each must match, or a move would disable a check."""
    found = []
    for pattern in patterns:
        matches = list(ROOT.glob(pattern))
        assert matches, f"no file matches {pattern}"
        found += matches
    return sorted(found)


PAGES = files(
    *("*.md", "bench/RESULTS.md", "compiled/*.md", "docs/*.md", "examples/*.md"),
    *("sdk/*.md", "spec/*.md", "tests/**/*.md"),
    *("resplock/**/README.md", "scripts/**/README.md"),
)
LINK = re.compile(r"(?<!!)\[(?:[^\]\\]|\\.)*\]\(([^)\s]+)\)")
TARGETS = {
    "bench-list",
    *re.findall(r"^#   make (\S+)", (ROOT / "Makefile").read_text(), re.MULTILINE),
}
"""The make targets that `make help-all` lists."""
_CONTEXT = click.Context(main)
COMMANDS = {name: main.get_command(_CONTEXT, name) for name in main.list_commands(_CONTEXT)}
FLAGS = {"--help", "--version"} | {
    flag
    for command in COMMANDS.values()
    for option in command.params
    for flag in (*option.opts, *option.secondary_opts)
}
PAGES_WITH_OTHER_FLAGS = {"application-servers.md", "kubernetes.md", "tools.md"}
"""Pages that name the flags of other programs, such as uWSGI and redis-cli."""
SHIPPED = ("resplock", "deploy", "sdk", "client", "examples")
"""The directories whose messages, alerts and comments reach users."""
CITED = re.compile(r"\b([IH]\d{1,2})\b(?! =)|[Pp]itfalls? (\d+(?:(?:, | and )\d+)*)")

TEST_PATH = re.compile(r"(?<![\w-])(tests/[\w./*-]*)([{$]?)")
TEST_PROGRAM = re.compile(r"""-m["',\s]+(tests(?:\.\w+)+)(?![\w{]|\.[{$])""")
TEST_MODULE = re.compile(r"(?<![\w./-])tests(?:\.[a-z_]\w*){2,}(?![\w{])")
"""A dotted name. One with a single dot is usually an attribute of a variable that is named `tests`."""
OTHER_TREES = {
    # Third parties' repositories
    "tests/clients/compat/catalogue.py": "*/test_*.py",
    "tests/clients/python/locks/test_like_redis_py.py": "*/test_lock.py",
    "tests/clients/redis_suites/runner.py": "*.tcl",
    "tests/clients/redis_suites/test_redis_suites.py": "*.tcl",
    "tests/integration/security/test_tls.py": "*.tcl",
    # Made-up examples
    "tests/repository/test_docs.py": "*gone*",
    "tests/repository/tooling/test_plugins.py": "*/test_[ab].py",
}
"""The files that name tests outside this repository, each with a pattern for those names."""


def without_code(page: Path) -> str:
    """The page without its examples, in which brackets and number signs mean something else."""
    text = re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)
    return re.sub(r"^ {4}.*$", "", text, flags=re.MULTILINE)


@cache
def anchors(page: Path) -> set[str]:
    """The anchors that GitHub gives to the headings of a page."""
    found = set()
    seen: Counter[str] = Counter()
    for heading in re.findall(r"^#+ (.+?)\s*$", without_code(page), re.MULTILINE):
        title = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading)
        slug = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_resolves(page: Path) -> None:
    broken = []
    for link in LINK.findall(re.sub(r"`[^`]+`", "code", without_code(page))):
        if re.match(r"[a-z]+:", link):
            continue
        name, _, anchor = link.partition("#")
        target = (page.parent / name).resolve() if name else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(link)
    assert broken == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_table_rows_have_as_many_cells_as_their_header(page: Path) -> None:
    for table in re.findall(r"(?:^\|.*\n)+", without_code(page), re.MULTILINE):
        # GitHub splits a row at every unescaped bar, even inside code.
        bars = {row: len(re.findall(r"(?<!\\)\|", row)) for row in table.splitlines()}
        header = next(iter(bars.values()))
        assert [row for row, count in bars.items() if count != header] == []


def test_index_lists_every_page() -> None:
    listed = set(LINK.findall((ROOT / "docs" / "README.md").read_text()))
    assert {page.name for page in files("docs/*.md")} - listed == {"README.md"}


def addresses_in(text: str) -> set[str]:
    """Return the docs that a source text refers to, each as `page.md` or `page.md#anchor`."""
    # `COMMAND DOCS` has Markdown links, which are relative to docs/.
    found = set(re.findall(r"(?:docs/|\]\()([\w-]+\.md(?:#[\w-]+)?)", text))
    # Messages refer to a runbook by the name of its alert.
    alerts = re.findall(r"\bResplock[A-Z]\w+(?= in docs/)|(?<=runbooks\.md: )Resplock\w+", text)
    return found | {f"runbooks.md#{alert.lower()}" for alert in alerts}


def unresolved(addresses: set[str]) -> list[str]:
    broken = []
    for address in sorted(addresses):
        name, _, anchor = address.partition("#")
        page = ROOT / "docs" / name
        if not page.exists() or (anchor and anchor not in anchors(page)):
            broken.append(address)
    return broken


def test_missing_pages_and_anchors_are_detected() -> None:
    text = """see docs/gone.md, docs/cluster.md#gone. [Waits](waiting.md#gone), docs/sizing.md#disk.
        ResplockOne in docs/runbooks.md, docs/runbooks.md: ResplockTwo, ResplockStuck in docs/runbooks.md"""
    assert unresolved(addresses_in(text)) == [
        "cluster.md#gone",
        "gone.md",
        "runbooks.md#resplockone",
        "runbooks.md#resplocktwo",
        "waiting.md#gone",
    ]


def test_addresses_in_messages_and_alerts_resolve() -> None:
    sources = files("resplock/**/*.py", "deploy/**/*.y*ml")
    addresses = addresses_in("\n".join(source.read_text() for source in sources))
    assert "runbooks.md#resplocknoleader" in addresses
    assert unresolved(addresses) == []


@pytest.mark.standard  # needs the Git history
def test_addresses_in_last_releases_messages_and_alerts_resolve() -> None:
    """Its servers and alert rules send their users to these addresses during an upgrade."""
    *_, commit = COMMITS.values()
    command = ["git", "grep", "-hIF", ".md", commit, "--", *SHIPPED, ":!*.md"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert found.returncode == 0, f"try `git fetch --unshallow`: {found.stderr}"
    addresses = addresses_in(found.stdout)
    assert "reference.md" in addresses
    assert unresolved(addresses) == []


def exists(code: str) -> bool:
    """Return whether there is the command or flag that a piece of code begins with, if it is one of ours."""
    match code.split():
        case ["make", target, *_]:
            return target in TARGETS
        case ["resplock", word, *flags] if not word.startswith("-"):
            return word in COMMANDS and {each for each in flags if each[0] == "-"} <= FLAGS
        case [flag, *_] if flag.startswith("--"):
            return flag in FLAGS
        case [name, *_] if re.fullmatch(r"(LOCK|RAFT)\.[A-Z]+", name):
            return find_by_full_name(name.encode()) is not None
    return True


def test_commands_and_flags_in_the_text_exist() -> None:
    unknown = [
        f"{page.name}: {each}"
        for page in PAGES
        if page.name not in ("reference.md", "lock-commands.md")  # generated
        if page.name != "CHANGELOG.md"  # also names what has been removed
        for each in re.findall(r"`([^`]+)`", without_code(page))
        if not exists(each) and not (each.startswith("--") and page.name in PAGES_WITH_OTHER_FLAGS)
    ]
    assert unknown == []


def test_every_rule_that_tests_cite_is_listed() -> None:
    rules = (ROOT / "spec" / "rules.md").read_text()
    listed = set(re.findall(r"^\| ([IH]?\d+) \|", rules, re.MULTILINE))
    cited = set()
    for path in files("tests/**/*.py", "tests/unit/raft/golden/*.txt"):
        for rule, pitfalls in CITED.findall(path.read_text()):
            cited |= {rule} if rule else set(re.findall(r"\d+", pitfalls))
    assert len(cited) > 40
    assert cited - listed == set()


def missing_tests(text: str, tree: set[str]) -> set[str]:
    """Return the paths and modules below tests/ that a text names, but that are not in `tree`."""
    text = text.replace('" / "', "/")  # joins the parts of a pathlib expression
    missing = set()
    for path, placeholder in TEST_PATH.findall(text):
        pattern = f"{path}*" if placeholder else path.rstrip("./")
        if pattern not in tree and not any(fnmatchcase(each, pattern) for each in tree):
            missing.add(pattern)
    for name in TEST_PROGRAM.findall(text):
        path = name.replace(".", "/")
        if tree.isdisjoint({f"{path}.py", f"{path}/__main__.py"}):
            missing.add(name)
    for name in TEST_MODULE.findall(text):
        path = Path(name.replace(".", "/"))
        # The last parts may be attributes of a module.
        if str(path) not in tree and tree.isdisjoint(
            f"{each}.py" for each in (path, *path.parents)
        ):
            missing.add(name)
    return missing


def test_missing_test_paths_and_modules_are_detected() -> None:
    tree = {"tests/unit", "tests/unit/gone", "tests/unit/gone/tool.py"}
    valid = """tests/unit/. tests/unit/gone/*.py tests/unit/gone/to{name}.py
        python -m tests.unit.gone.tool, tests.unit.gone.tool.main"""
    assert missing_tests(valid, tree) == set()
    invalid = """../tests/gone.md tests/gone/*.py ROOT / "tests" / "gone"
        ["-m", "tests.unit.gone"] tests.gone.tool"""
    assert missing_tests(invalid, tree) == {
        "tests/gone.md",
        "tests/gone/*.py",
        "tests/gone",
        "tests.unit.gone",
        "tests.gone.tool",
    }


@pytest.mark.standard  # needs Git
def test_named_test_paths_and_modules_exist() -> None:
    """A stale name in a command would otherwise fail only in a long suite."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    sources = [Path(name) for name in listed if (ROOT / name).is_file()]
    # Built from the list, because a moved folder leaves its __pycache__ on the disk.
    tree = {str(each) for source in sources for each in (source, *source.parents)}
    assert {"Makefile", *OTHER_TREES} <= tree
    assert [
        f"{source}: {name}"
        for source in sources
        for name in sorted(missing_tests((ROOT / source).read_text(errors="replace"), tree))
        if not fnmatchcase(name, OTHER_TREES.get(str(source), ""))
    ] == []


def test_no_doc_or_message_installs_resplock_by_name() -> None:
    """The name is not ours on PyPI, so such a command could install a stranger's package."""
    by_name = re.compile(
        r"(?:(?:pipx?|tool) (?:install|run)|uv add|uvx) +(?:-\S+ +)*['\"]?resplock(?![\w/.-]|(?:\[\w+\])? @)"
    )
    assert by_name.search("pip install 'resplock[console]'")
    patterns = (
        "*.md",
        "compiled/*.md",
        "docs/*.md",
        "resplock/**/*.py",
        "examples/*.*",
        "deploy/*.*",
    )
    assert all(any(ROOT.glob(pattern)) for pattern in patterns)
    files = [file for pattern in patterns for file in ROOT.glob(pattern)]
    assert [file.name for file in files if by_name.search(file.read_text())] == []
