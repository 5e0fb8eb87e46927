"""Extract the code blocks of a documentation page: commands with their output, programs, and other text.

A block is fenced or indented by four spaces. Its start determines its kind:

    $ command       a transcript, in which each command is followed by its output
    make ...        commands without output, one per line
    import redis    a Python program; a block after the word "prints" is its output
    anything else   other text, such as a configuration file
"""

import ast
import re
import shlex
from textwrap import dedent
from typing import NamedTuple

from tests import ROOT

_BLOCK = re.compile(r"^(?: {4}.*\n+)+|^```\w*\n(?:.*\n)*?```\n", re.MULTILINE)
PROGRAMS = "apt|docker|git|kubectl|make|pip|podman|redis-benchmark|redis-cli|resplock|systemctl"
_COMMANDS = re.compile(rf"(?:[\d*]+ +){{5}}|(?:{PROGRAMS}) |\w+\(\) \{{|RESPLOCK_\w+=")
"""Matches the start of commands without a prompt: a cron schedule, a program, a function or a variable."""

_STUBS = """
def write(order, version): assert version > 0
def schedule(version): raise SystemExit
order = 42
"""
"""Stubs for the names that the examples expect the reader to define."""
_PREAMBLE = """
import redis
import resplock
client = redis.Redis(port=7379)
"""
"""The preamble for an example without imports that continues an earlier example on its page."""


class Example(NamedTuple):
    """A documented command and its documented output."""

    command: str
    output: list[str]


class Page(NamedTuple):
    """The code blocks of one page."""

    examples: list[Example]
    """The commands. A Python program is represented as a command that pipes it to the interpreter."""
    others: list[str]


def read(text: str) -> Page:
    """Parse the code blocks of a page."""
    page, end, has_begun = Page([], []), 0, False
    for match in _BLOCK.finditer(text):
        block = dedent(re.sub(r"^```.*\n", "", match[0], flags=re.MULTILINE)).strip()
        if text[end : match.start()].strip() == "prints":
            page.examples[-1].output.extend(block.splitlines())
        elif block.startswith("$ "):
            page.examples.extend(_transcript(block, "$ "))
        elif _COMMANDS.match(block):
            page.examples.extend(_transcript(block, ""))
        elif _is_python(block):
            has_begun = has_begun or "import " in block
            begin = _STUBS + _PREAMBLE if has_begun and "import " not in block else _STUBS
            page.examples.append(Example(f"python - <<'END'{begin}{block}\nEND", []))
        else:
            page.others.append(block)
        end = match.end()
    return page


def documented_acl_rules(name: str, user: str) -> list[str]:
    """Return the ACL rules with which a page in docs/ creates a user."""
    wanted = f"ACL SETUSER {user} "
    for each in read((ROOT / "docs" / name).read_text()).examples:
        if wanted in each.command:
            return shlex.split(each.command.partition(wanted)[2].replace("\\\n", ""))
    raise AssertionError(f"{name} creates no {user}")


def _transcript(block: str, prompt: str) -> list[Example]:
    found: list[Example] = []
    for line in filter(None, map(str.strip, block.splitlines())):
        if found and _is_continued(found[-1].command):
            found[-1] = Example(f"{found[-1].command}\n{line}", [])
        elif line.startswith(prompt):
            found.append(Example(line.removeprefix(prompt), []))
        else:
            found[-1].output.append(line)
    return found


def _is_continued(command: str) -> bool:
    return command.endswith("\\") or command.count('"') % 2 == 1


def _is_python(block: str) -> bool:
    try:
        ast.parse(block)
    except SyntaxError:
        return False
    return True
