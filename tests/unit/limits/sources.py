"""Finds the limits that the source defines and reads."""

import ast
from functools import cache
from pathlib import Path

from tests import ROOT

PACKAGE = ROOT / "resplock"
KINDS = ("replicated", "peers", "local")


@cache
def nodes_of(path: Path) -> list[ast.AST]:
    """Return all syntax tree nodes of a module, or none if it does not mention limits."""
    text = path.read_text()
    return list(ast.walk(ast.parse(text))) if "limits" in text.lower() else []


def modules_in(*packages: str) -> list[Path]:
    """Return the source files of these packages, each of which must have some."""
    paths = []
    for package in packages:
        found = list((PACKAGE / package).rglob("*.py"))
        assert found, f"no modules in {PACKAGE / package}"
        paths += found
    return paths


def defined_in(*kinds: str) -> list[str]:
    """Return the constants that these modules of `resplock.limits` define."""
    return [
        node.id
        for kind in kinds
        for node in nodes_of(PACKAGE / "limits" / f"{kind}.py")
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    ]


def read_by(*patterns: str) -> set[str]:
    """Return the limits that the modules matching these glob patterns use."""
    names = set()
    for pattern in patterns:
        paths = list(PACKAGE.glob(pattern))
        assert paths, pattern
        for node in (node for path in paths for node in nodes_of(path)):
            match node:
                case ast.ImportFrom(module="resplock.limits"):
                    names.update(alias.name for alias in node.names)
                case ast.Attribute(value=ast.Name(id="limits")) if node.attr.isupper():
                    names.add(node.attr)
    return names
