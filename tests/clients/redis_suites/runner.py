"""Run Redis's own test suites for hashes, lists, sets, sorted sets, SORT, ACLs and scripts on one node.

These are the Tcl tests of Redis 7.2, in external server mode. The runner fetches Tcl and, unless --source
names a Redis release, the Debian source package of Redict, a fork of Redis 7.2 with the same tests. Tests
that do not apply are skipped and listed with a reason. A run of all suites updates the last section of
docs/compatibility.md, and skipped_redis_tests.md.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

from resplock.script import script_sha1
from tests import ROOT
from tests.clients.compat.page import write_suites
from tests.clients.compat.servers import ONE_NODE, Servers
from tests.framework.fetching import CACHE, CannotFetch, fetch_debian_source
from tests.framework.ports import Ports

TYPES = ("hash", "list", "list-2", "list-3", "set", "zset", "sort")
USERS = ("acl", "acl-v2")
SCRIPTS = ("scripting", "functions")
SUITES = (*TYPES, *USERS, *SCRIPTS)
ADAPTER = Path(__file__).with_name("adapter.tcl")
SKIPPED_PAGE = Path(__file__).with_name("skipped_redis_tests.md")
REDICT = ("redict", "bookworm-backports")
"""The Debian package that contains the tests, and its Debian release."""
SILENCE_S_MAX = 600
"""The timeout for a single test."""
SUITE_S_MAX = 1800
SUITES_AT_ONCE = 3

INAPPLICABLE = {
    r"SWAPDB": "SWAPDB is not supported",
    r"various encodings|value encoding and backlink": "arguments are limited to 64 KiB",
    r"timeout value out of range": "the timeout is a hexadecimal number",
    r"should increase dirty": "snapshots are not RDB files",
    r"accounted only once in commandstats": "INFO commandstats omits replicated commands",
    r"BITFIELD|ACLs including of a type|odd commands for key|ardinal\w+ commands": (
        "the test also calls unsupported commands"
    ),
    r"^Existence test commands|^Test general keyspace commands": "a skipped test creates their user",
    r"DEBUG subcommands except one": "DEBUG OBJECT is not supported",
    r"prefixed with resetchannels": "RESTORE always validates, so users have no sanitize-payload flag",
    r"reprocessed after permission change": "the connection is closed instead",
    r"transaction context \(2\)": "EXEC is rejected if the user changed after MULTI",
    r"in the context of Lua scripting": "denials in scripts appear only in the reply",
    r"used in the HELLO cmd, the last": "HELLO accepts each option only once",
    r"configured ACL file": "ACL files are not supported",
    r"still present on update of max len": "a lower limit truncates the ACL log immediately",
    r"empty and omitted pattern": "key permissions require a pattern",
}
"""The reasons for skipping tests, keyed by a Tcl regular expression for test names."""

INAPPLICABLE_TO_SCRIPTS = {
    r"_G$|metatable|cmsgpack|minimal bitop|bit\.tohex|bit table|os\.clock|dangerous [Ll]ua|are not available"
    r"|Binary code loading|insecure API|PRNG|random numbers|math\.random|RESP3 map|setresp|set_repl"
    r"|acl_check_cmd|Script ACL check|version api|version is hard-coded": (
        "the script uses a feature outside the [Lua subset](../../../docs/scripts.md#supported-lua-subset)"
    ),
    r"[Gg]lobals? protection|malicious access|LUA test pcall with error": (
        "a script that uses a global variable is rejected before it runs"
    ),
    r"[Tt]imedout|function kill|script kill|load timeout|unpack with massive arguments": (
        "scripts stop at a step limit, so they are never busy and cannot be killed"
    ),
    r"do not block on (wait|XREAD)|CLUSTER RESET": "scripts cannot call the command",
    r"OOM|deny oom$|allow-oom|allow-omm|reject script do not cause|Consistent eval error reporting": (
        "`maxmemory` counts only data, so an empty server is not above a limit of 1 byte"
    ),
    r"not enough good replicas": "replication uses Raft",
    r"does not leak in the Lua stack": "it measures the memory of Redis's Lua engine",
    r"redis\.call from function load|register function inside a function|function wrong argument"
    r"|restore with wrong number|restore with function name collision|empty engine|multiple names": (
        "the request is rejected as in Redis, but with another message"
    ),
    r"libraryname multiple times": "FUNCTION LIST accepts a repeated LIBRARYNAME",
}
"""The same for the scripting and function suites."""

OF_7_0 = {r"^ZM?SCORE - ": "Redis 7.0 writes 17 digits of a score, and 7.2 as few as it can"}
"""Additional skips for the tests of Redis 7.0."""

TAGS = {
    "needs:debug": "DEBUG exposes Redis internals",
    "needs:repl": "replication uses Raft",
    "needs:save": "there are no RDB files",
    "needs:reset": "it is about RESET",
    "external:skip": "the test needs a dedicated server",
}
"""The reasons for skipping tests, keyed by Redis's test tags."""


FAILURES = ("err", "exception", "TIMEOUT")


class Outcome(NamedTuple):
    """The result of one test."""

    name: str
    kind: str
    """ok, skip or ignore, or one of FAILURES."""
    detail: str = ""


def main() -> int:
    """Return 1 if a test fails or the suites cannot run."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.clients.redis_suites", description=__doc__
    )
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=", ".join(SUITES))
    parser.add_argument("--source", type=Path, help="the directory of another release of Redis")
    arguments = parser.parse_args()
    try:
        source = arguments.source or fetch_debian_source(*REDICT, CACHE / "redict-source")
        _require_tcl()
    except CannotFetch as error:
        _say(f"not run: {error}")
        return 1
    suites = arguments.suites or SUITES
    results: dict[str, list[Outcome]] = {}
    with ThreadPoolExecutor(SUITES_AT_ONCE) as pool:  # they mostly wait
        for suite, outcomes in zip(suites, pool.map(partial(_run, source), suites), strict=True):
            results[suite] = outcomes
            _tell(suite, outcomes)
    if not (arguments.suites or arguments.source):
        write_suites(section(results))
        SKIPPED_PAGE.write_text(skipped_page(results))
    return int(any(_failed(outcomes) for outcomes in results.values()))


def _run(source: Path, suite: str) -> list[Outcome]:
    """Run a suite against a new node."""
    ports = Ports()
    with Servers() as servers, tempfile.TemporaryDirectory(prefix="resplock-suites-") as scratch:
        prepare(source, Path(scratch))
        try:
            return list(run(suite, Path(scratch), *servers.get(ONE_NODE).address, ports.take()))
        finally:
            ports.release()


def _require_tcl() -> None:
    if shutil.which("tclsh") is None:
        subprocess.run([ROOT / "scripts" / "apt-install", "tcl"], check=False)
    if shutil.which("tclsh") is None:
        raise CannotFetch("tclsh is not installed (Debian and Ubuntu: tcl)")


def prepare(source: Path, scratch: Path) -> None:
    """Copy Redis's tests, and prepend the adapter to each suite."""
    shutil.copytree(source / "tests", scratch / "tests")
    for name in SUITES:
        suite = scratch / "tests" / f"{_path(name)}.tcl"
        tests = suite.read_text().replace("redict.call", "redis.call")
        if name in SCRIPTS:
            tests = _with_redis_names(tests)
        if name in USERS:  # the first block needs a dedicated server, and ours is one
            tests = tests.replace("external:skip", "", 1)
        suite.write_text(f"source {{{ADAPTER}}}\n{tests}")
    version = source / "src" / "version.h"
    is_7_0 = version.exists() and '"7.0.' in version.read_text()
    for name in SUITES:
        patterns = (
            INAPPLICABLE_TO_SCRIPTS
            if name in SCRIPTS
            else INAPPLICABLE | (OF_7_0 if is_7_0 else {})
        )
        (scratch / f"skipped-{name}").write_text("".join([f"/{pattern}\n" for pattern in patterns]))


def _with_redis_names(tests: str) -> str:
    """Undo Redict's renaming in scripts and messages, which also changed the digest of a script."""
    theirs, ours = (
        script_sha1(b"return %b.call('get',KEYS[1])" % name).decode()
        for name in (b"redict", b"redis")
    )
    tests = tests.replace(theirs, ours).replace(theirs.upper(), ours.upper())
    return re.sub(r"(?<!\[)([Rr])edict\b", r"\1edis", tests)  # `[redict` calls a Tcl procedure


def _path(suite: str) -> str:
    return f"unit/{suite}" if suite in (*USERS, *SCRIPTS, "sort") else f"unit/type/{suite}"


def run(suite: str, scratch: Path, host: str, port: int, runner_port: int) -> Iterator[Outcome]:
    """Run one suite, and yield the result of each test. Redis's test runner listens on `runner_port`."""
    # The ACL tests need a dedicated server, and ours is one.
    tags = [tag for tag in TAGS if suite not in USERS or tag != "external:skip"]
    command = [
        *("tclsh", "tests/test_helper.tcl", "--host", host, "--port", str(port)),
        *("--single", _path(suite), "--clients", "1", "--durable"),
        *("--baseport", str(runner_port + 32)),  # the runner listens 32 below its base port
        *("--ignore-encoding", "--ignore-digest", "--timeout", str(SILENCE_S_MAX)),
        *("--skipfile", f"skipped-{suite}", "--tags", " ".join([f"-{tag}" for tag in tags])),
    ]
    with subprocess.Popen(
        command, cwd=scratch, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace"
    ) as process:
        assert process.stdout is not None
        overdue = threading.Timer(SUITE_S_MAX, process.kill)  # in case a test client has died
        overdue.start()
        lines = list(process.stdout)
        overdue.cancel()
    outcomes = list(outcomes_in(lines))
    yield from outcomes
    if process.returncode and not any(each.kind in FAILURES for each in outcomes):
        yield Outcome(suite, "exception", f"exit status {process.returncode}: {lines[-1:]}")


def outcomes_in(lines: Sequence[str]) -> Iterator[Outcome]:
    """Parse the results from a suite's output. The line after a failure has its details."""
    failure: Outcome | None = None
    for line in lines:
        text = _COLOUR.sub("", line).strip()
        if failure is not None:
            yield failure._replace(detail=text)
            failure = None
        elif found := _OUTCOME.match(text):
            outcome = Outcome(found["name"], found["kind"])
            if outcome.kind in FAILURES:
                failure = outcome
            else:
                yield outcome
        elif text.startswith("*** "):
            return  # the summary repeats all failures
    if failure is not None:
        yield failure


_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_OUTCOME = re.compile(
    r"\[(?P<kind>ok|err|exception|TIMEOUT|skip|ignore)\]: (?P<name>.*?)(?: \(\d+ ms\))?$"
)


def _tell(suite: str, outcomes: Sequence[Outcome]) -> None:
    """Print the results of a suite."""
    failures = [each for each in outcomes if each.kind in FAILURES]
    _say(
        f"{suite}: {_passed(outcomes)} passed, {len(failures)} failed, {_skipped(outcomes)} skipped"
    )
    for each in failures:
        _say(f"    {each.name}: {each.detail}")
    for reason, names in _reasons(outcomes).items():
        _say(f"  skipped, because {reason}:")
        for name in names:
            _say(f"    {name}")


def section(results: Mapping[str, Sequence[Outcome]]) -> str:
    """Return the section of docs/compatibility.md on these suites, without its title."""
    rows = [
        f"| `{_path(suite)}` | {_passed(outcomes)} | {_failed(outcomes)} | {_skipped(outcomes)} |"
        for suite, outcomes in results.items()
    ]
    return _SECTION.format(rows="\n".join(rows))


def skipped_page(results: Mapping[str, Sequence[Outcome]]) -> str:
    """Return the page that lists the skipped tests by reason."""
    every = [each for outcomes in results.values() for each in outcomes]
    reasons = [f"| {why} | {'; '.join(names)} |" for why, names in _reasons(every).items()]
    return _SKIPPED.format(reasons="\n".join(reasons))


_SECTION = """
`make redis-suites` runs Redis 7.2's tests of hashes, lists, sets, sorted sets, `SORT`, ACLs, scripts and
functions against a single node, and generates this section. The tests come from Redict 7.3, a fork of
Redis 7.2.

| Suite | Passed | Failed | Skipped |
| --- | --- | --- | --- |
{rows}

The [list of skipped tests](../tests/clients/redis_suites/skipped_redis_tests.md) gives the reason for each.
"""

_SKIPPED = """\
# Skipped tests of Redis's own suites

`make redis-suites` skips these tests, and generates this page. The
[compatibility page](../../../docs/compatibility.md#rediss-own-tests) has the results of the others.

| Reason | Tests |
| --- | --- |
{reasons}
"""


def _passed(outcomes: Sequence[Outcome]) -> int:
    return sum(each.kind == "ok" for each in outcomes)


def _skipped(outcomes: Sequence[Outcome]) -> int:
    return sum(each.kind in ("skip", "ignore") for each in outcomes)


def _failed(outcomes: Sequence[Outcome]) -> int:
    """Return the number of failures. A suite in which no test passes counts as failed."""
    return sum(each.kind in FAILURES for each in outcomes) + (not _passed(outcomes))


_BLOCKED = re.compile(r"(: |^)Tag: .*|^Not supported on external server$")
"""Matches the suffix of a test that was skipped by tag, or the line for a skipped group."""


def _reasons(outcomes: Sequence[Outcome]) -> dict[str, list[str]]:
    """Return the names of the tests that were skipped, by reason."""
    reasons: dict[str, list[str]] = {}
    for each in outcomes:
        if each.kind in ("skip", "ignore"):
            names = reasons.setdefault(reason_of(each.name), [])
            name = re.sub(
                r"(: |^)Tag: .*|^Not supported on external server$", "", each.name
            ).replace("|", "\\|")
            name = name or "a group of tests"
            if name not in names:
                names.append(name)
    return reasons


def reason_of(name: str) -> str:
    """Return the reason why a test was skipped."""
    for tag, why in TAGS.items():
        if f"Tag: {tag} " in name:
            return why
    if "large memory flag" in name:
        return "the test needs gigabytes of memory"
    if "external server" in name:
        return TAGS["external:skip"]
    for pattern, why in (INAPPLICABLE | INAPPLICABLE_TO_SCRIPTS | OF_7_0).items():
        if re.search(pattern.replace(r"\m", r"\b"), name):
            return why
    return "of its tags"


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()
