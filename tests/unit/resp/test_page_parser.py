"""Parsing a command declaration, written as a manual page, into arguments and replies."""

import re

import pytest

from resplock.resp.arguments import (
    Argument,
    Block,
    Decimal,
    Integer,
    Key,
    ListLength,
    OneOf,
    PureToken,
    Text,
)
from resplock.resp.command import Command, Group
from resplock.resp.page_parser import ArgumentTypes, Glossary
from resplock.resp.reply_schemas import Field, Reply, RespType


def declared(text: str, where: ArgumentTypes | None = None, glossary: str = "") -> Command:
    return Command(text, group=Group.SERVER, where=where or {}, glossary=Glossary(glossary))


PAGE = declared(
    """
    CLIENT FIND name [BY pattern]
        [LIMIT count]
    Finds clients. It may
    take long.

    Only those of this node.

    Others are elsewhere.
    * name (default all): Whom to find,
      by name.
    * BY: How.
    -> integer found: How many there are.
    -> integer none: 0.
    -> map: The state.
    - leader (bulk string or nil): The leader: its ID.
    - term (integer, optional): The term.
    O(N) where N is the number
    of clients
    Tips: nondeterministic_output request_policy:all_nodes
    """,
    {"LIMIT": Integer(minimum=1)},
)


def test_declaration_is_parsed_into_all_its_parts() -> None:
    assert PAGE.name == "CLIENT FIND"
    assert PAGE.syntax == "CLIENT FIND name [BY pattern] [LIMIT count]"
    assert PAGE.summary == "Finds clients. It may take long."
    assert PAGE.details == ("Only those of this node.", "Others are elsewhere.")
    assert PAGE.complexity == "O(N) where N is the number of clients"
    assert PAGE.tips == ("nondeterministic_output", "request_policy:all_nodes")
    assert PAGE.replies == (
        Reply("found", RespType.INTEGER, "How many there are."),
        Reply("none", RespType.INTEGER, "0."),
        Reply(
            "map",
            RespType.MAP,
            "The state.",
            (
                Field("leader", RespType.BULK, "The leader: its ID.", nullable=True),
                Field("term", RespType.INTEGER, "The term.", optional=True),
            ),
        ),
    )
    assert PAGE.arguments == (
        Text("Whom to find, by name.", name="name", absent="all"),
        Text("How.", name="pattern", token="BY", field="by", optional=True),
        Integer(name="count", token="LIMIT", field="limit", optional=True, minimum=1),
    )


def test_minimal_declaration_gets_defaults() -> None:
    command = declared("PING")
    assert (command.syntax, command.summary, command.details) == ("PING", "", ())
    assert (command.complexity, command.tips) == ("O(1)", ())
    assert (command.arguments, command.replies) == ((), ())


ON, OFF = PureToken(name="on", token="ON"), PureToken(name="off", token="OFF")
A, B = Text(name="a"), Text(name="b")
FORMS: list[tuple[str, ArgumentTypes, Argument]] = [
    ("[ON]", {}, PureToken(name="on", token="ON", optional=True)),
    ("[a]", {"a": Decimal()}, Decimal(name="a", optional=True)),
    ("[a b]", {"a b": Block(name="x")}, Block(name="x", optional=True, arguments=(A, B))),
    ("a [a ...]", {}, Text(name="a", multiple=True)),
    ("[a [a ...]]", {}, Text(name="a", multiple=True, optional=True)),
    ("a b [a b ...]", {}, Block(name="data", multiple=True, arguments=(A, B))),
    ("n a [a ...]", {"n": ListLength(1, 3)}, Text(name="a", counted=ListLength(1, 3, "n"))),
    (
        "[ON n a b [a b ...]]",
        {"n": ListLength(1, 3)},
        Block(
            name="on", token="ON", optional=True, counted=ListLength(1, 3, "n"), arguments=(A, B)
        ),
    ),
    ("<ON | OFF>", {"ON | OFF": OneOf(name="x")}, OneOf(name="x", arguments=(ON, OFF))),
    (
        "[ON | OFF]",
        {"ON | OFF": OneOf(name="x")},
        OneOf(name="x", optional=True, arguments=(ON, OFF)),
    ),
    (
        "[BY <ON | OFF>]",
        {},
        OneOf(name="by", token="BY", optional=True, arguments=(ON, OFF)),
    ),
    (
        "[BY <ON | OFF> [BY <ON | OFF> ...]]",
        {},
        OneOf(name="by", token="BY", optional=True, multiple=True, arguments=(ON, OFF)),
    ),
    (
        "[BY a [BY a ...]]",
        {},
        Block(
            name="data",
            optional=True,
            multiple=True,
            arguments=(Text(name="a", token="BY", field="by"),),
        ),
    ),
    ("[BY a [a ...]]", {}, Text(name="a", token="BY", field="by", optional=True, multiple=True)),
    ("[LIB-NAME ms]", {}, Text(name="ms", token="LIB-NAME", field="lib_name_ms", optional=True)),
    (
        "[BY a [ON b]]",
        {"BY a": Integer()},
        Block(
            name="by",
            token="BY",
            optional=True,
            arguments=(
                Integer(name="a"),
                Text(name="b", token="ON", field="on", optional=True),
            ),
        ),
    ),
]


@pytest.mark.parametrize(("syntax", "types", "expected"), FORMS, ids=[form[0] for form in FORMS])
def test_syntax_parses_to_argument(syntax: str, types: ArgumentTypes, expected: Argument) -> None:
    assert declared(f"TEST {syntax}", types).arguments == (expected,)


def test_descriptions_of_identical_arguments_apply_in_order() -> None:
    text = "TEST <ON | OFF> <ON | OFF>\n* ON | OFF as a: One.\n* ON | OFF as b: Two."
    first, second = declared(text).arguments
    assert (first.name, first.summary) == ("a", "One.")
    assert (second.name, second.summary) == ("b", "Two.")


def test_declaration_and_explicit_type_override_glossary() -> None:
    glossary = "* a (default 1): The glossary's.\n* b: The glossary's."
    text = "TEST a b\n* a: Its own."
    a, b = declared(text, glossary=glossary).arguments
    assert (a.summary, a.absent, b.summary) == ("Its own.", "1", "The glossary's.")
    (a, b) = declared(text, {"a": Key(), "b": Key()}, glossary).arguments
    assert (a.summary, a.absent, b.summary) == ("Its own.", "", "")


def test_extended_glossary_overrides_only_given_entries() -> None:
    short = Glossary("* a: One.\n* b: Two.", {"a": Integer(), "b": Integer()})
    long = short.extended("* b: Three.", {"b": Decimal()})
    a, b = Command("TEST a b", group=Group.SERVER, glossary=long).arguments
    assert (a, b) == (Integer("One.", name="a"), Decimal("Three.", name="b"))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("ping", "'ping' does not start with a command name"),
        ("TEST a [ON", "TEST: ']' is missing after 'TEST a [ ON'"),
        ("TEST <ON | OFF]", "TEST: '>' is missing after 'TEST < ON | OFF'"),
        ("TEST a] b", "TEST: unexpected ']' after 'TEST a'"),
        ("TEST [a | ]", "TEST: a word is missing after 'TEST [ a |'"),
        (
            "TEST a [b ...]",
            "TEST: the repetition does not match the preceding words after 'TEST a [ b ... ]'",
        ),
        ("TEST [ON | OFF]", "TEST: unnamed argument; add `* ON | OFF as ...`"),
        ("TEST a\n* b: The other one.", "TEST: its syntax has no 'b'"),
        (
            "TEST a\n-> number: 1.",
            f"TEST a: cannot parse '-> number: 1.', see {Glossary.__module__}",
        ),
    ],
)
def test_declaration_error_names_command_and_position(text: str, error: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(error)}$"):
        _ = declared(text).arguments


def test_type_that_does_not_match_syntax_is_rejected() -> None:
    with pytest.raises(ValueError, match=r"^TEST: 'ON' cannot be of type Integer$"):
        _ = declared("TEST [ON]", {"ON": Integer()}).arguments
    with pytest.raises(ValueError, match=r"^TEST: its syntax has no 'OFF'$"):
        _ = declared("TEST [ON]", {"OFF": Integer()}).arguments
