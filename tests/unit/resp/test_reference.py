"""The command reference is generated from the command table, and is complete."""

import ast
import re
from pathlib import Path

import pytest

from resplock.resp import reference
from resplock.resp.commands import COMMANDS
from resplock.resp.error_codes import ERROR_CODES
from tests import ROOT

DOCS = ROOT / "docs"


def both_pages() -> str:
    return "\n".join(reference.render().values())


def test_committed_reference_is_up_to_date() -> None:
    pages = reference.render()
    assert {name: (DOCS / name).read_text(encoding="utf-8") for name in pages} == pages, (
        "docs/reference.md is stale: python -m resplock.resp.reference docs/reference.md"
    )


def test_reference_covers_every_command_argument_reply_and_error() -> None:
    page = both_pages()
    headings = re.findall(r"^### (.+)$", page, re.MULTILINE)
    every = [command for top in COMMANDS.values() for command in top.walk()]
    every = [command for command in every if not command.name.endswith(" HELP")]
    assert sorted(headings) == sorted(each.name for each in every)
    assert all(f"\n| `{code}` | " in page for code in ERROR_CODES)
    for command in every:
        section = page.split(f"\n### {command.name}\n")[1].split("\n### ")[0]
        assert command.summary in section
        for argument in command.arguments:
            assert argument.token in section
            assert argument.summary in section or argument.summary == "The lock."
        for reply in command.replies:
            assert reply.description in section
        for conflict in command.conflicts:
            assert f"- `{conflict.first}` with `{conflict.second}`: {conflict.reason}" in section


def test_every_error_code_in_the_server_source_is_documented() -> None:
    """Some codes, such as NOPERM, are raised without being declared by any command."""
    package = Path(reference.__file__).parents[1]
    sources = {name: list((package / name).rglob("*.py")) for name in ("acl", "resp", "server")}
    assert all(sources.values()), "a package has no modules"
    raised = {
        word.value
        for paths in sources.values()
        for path in paths
        if "CommandError(" in (source := path.read_text(encoding="utf-8"))
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call) and getattr(call.func, "id", "") == "CommandError"
        for word in call.args[1:]
        if isinstance(word, ast.Constant)
    }
    assert "NOPERM" in raised
    assert raised <= set(ERROR_CODES)


def test_shared_reply_fields_are_described_once() -> None:
    """Later replies with the same fields refer to the first."""
    page = both_pages()
    assert page.count("`version` (integer): The current holder's fencing token") == 1
    assert "- the other fields as in the `held` reply of [LOCK.ACQUIRE](#lockacquire)" in page
    for command in COMMANDS.values():
        for reply in command.replies:
            for field in reply.fields:
                assert f"- `{field.name}` (" in page


def test_reference_links_point_to_existing_headings() -> None:
    page = both_pages()
    headings = re.findall(r"^##+ (.+)$", page, re.MULTILINE)
    anchors = [reference.anchor(heading) for heading in headings]
    assert len(set(anchors)) == len(anchors)
    links = re.findall(r"\]\(#([^)]+)\)", page)
    assert set(links) <= set(anchors)


def test_lock_commands_have_their_own_page() -> None:
    pages = reference.render()
    main, locks = pages["reference.md"], pages["lock-commands.md"]
    headings = re.findall(r"^### (.+)$", locks, re.MULTILINE)
    assert headings == [each.name for each in COMMANDS.values() if each.name.startswith("LOCK.")]
    assert "[LOCK.ACQUIRE](lock-commands.md#lockacquire)" in main
    assert "[event](reference.md#events)" in locks


@pytest.mark.parametrize("word", ["MSETEX", "DIGEST", "INCREX", "IFDEQ", "IFDNE", "TRYAGAIN"])
def test_name_listed_as_absent_appears_nowhere_else(word: str) -> None:
    assert len(re.findall(rf"\b{word}\b", both_pages())) == 1


def test_reference_shows_ranges_and_defaults() -> None:
    page = both_pages()
    assert "| 0 to 86400000 milliseconds (0 = no expiry) | 30000 |" in page
    assert "| 0 to 86400000 milliseconds (0 = no expiry) | the lock's current TTL |" in page
    assert "| `COUNT n` | The maximum number of locks per page. | 1 to 1000 | 100 |" in page
    assert "| 1 to 1000000 (at most LIMIT) | 1 |" in page
    assert "| `RELEASE` or `KEEP` | KEEP |" in page


@pytest.mark.parametrize("stale", ["reference.md", "lock-commands.md"])
def test_generator_writes_checks_and_prints_reference(
    stale: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "reference.md"
    assert reference.main(["--check", str(path)]) == 1
    assert "is stale" in capsys.readouterr().err
    assert reference.main([str(path)]) == 0
    assert reference.main(["--check", str(path)]) == 0
    (tmp_path / stale).write_text("old", encoding="utf-8")
    assert reference.main(["--check", str(path)]) == 1
    assert reference.main([]) == 0
    assert capsys.readouterr().out == both_pages()
