"""The Python examples read RESPLOCK_URL as the tools do."""

import os
import re

import pytest
from redis.connection import parse_url

from resplock.cli.common import urls
from tests import ROOT

SPLITS = [
    found
    for page in sorted([*ROOT.glob("docs/*.md"), *ROOT.glob("examples/*.md")])
    for found in re.findall(r"^ *urls = (re\.split.*)$", page.read_text(), re.MULTILINE)
]


@pytest.mark.fast
@pytest.mark.parametrize(
    "value",
    [
        "redis://n1:7379",
        "rediss://n1:7379,rediss://n2:7379,rediss://n3:7379",
        " redis://n1:7379 redis://n2:7379, redis://n3:7379\n",
        "redis://:a,b@n1:7379/3,redis://:a,b@n2:7379/3",
    ],
)
def test_examples_split_variable_like_tools(value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RESPLOCK_URL", value)
    expected = [(it.host, it.port, it.arguments.get("password")) for it in urls.parse([value])]
    assert SPLITS
    for split in SPLITS:
        nodes = map(parse_url, eval(split, {"re": re, "os": os, "value": value}))
        assert [(it["host"], it["port"], it.get("password")) for it in nodes] == expected
