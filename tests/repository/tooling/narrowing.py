"""Find attribute reads that can raise TypeError in the compiled build, because of a stale narrowed type.

mypy assumes that a call does not change an attribute, and mypyc enforces the type that mypy has inferred:

    self.error = None
    self.attempt()  # sets self.error
    return self.error  # TypeError: None object expected

mypy supplies the reads whose type is narrower than the attribute's declaration. Such a read is reported if
other code can run between the narrowing and the read, unless only constructors assign the attribute.
"""

import ast
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from mypy import build, nodes, types
from mypy.find_sources import create_source_list
from mypy.options import Options
from mypy.server.subexpr import get_subexpressions

_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_LOOPS = (
    ast.For,
    ast.AsyncFor,
    ast.While,
    ast.ListComp,
    ast.SetComp,
    ast.DictComp,
    ast.GeneratorExp,
)
_SUSPENSIONS = (ast.Await, ast.Yield, ast.YieldFrom)
_PURE_BUILTINS = frozenset(
    {"bool", "enumerate", "int", "isinstance", "len", "max", "min", "range", "type"}
)

_Position = tuple[int, int]


class Risk(NamedTuple):
    """A function that reads a narrowed attribute after `call`."""

    path: str
    function: str
    attribute: str
    call: str


def find_risks(compiled: list[str], sources: Iterable[Path]) -> set[Risk]:
    """Return the risks in the `compiled` files. sources: all files that may assign their attributes."""
    mutable = {
        name for path in sources for name in _mutable_attributes(ast.parse(path.read_text()))
    }
    risks = set()
    for path, narrowed in _narrowed_reads(compiled):
        for function in _find(ast.parse(Path(path).read_text()), _FUNCTIONS):
            for read in _find(function, ast.Attribute):
                # In `a.b.c`, a new `b` also changes `c`.
                is_narrowed = isinstance(read.ctx, ast.Load) and _end(read) in narrowed
                if is_narrowed and any(each.attr in mutable for each in _find(read, ast.Attribute)):
                    for call in _calls_between(
                        function, _narrowing(function, read, narrowed), read
                    ):
                        risks.add(Risk(path, function.name, ast.unparse(read), call))
    return risks


def _narrowed_reads(paths: list[str]) -> Iterator[tuple[str, set[_Position]]]:
    """Yield each file with the end positions of its attributes that have a narrowed type."""
    options = Options()
    options.export_types = options.preserve_asts = True
    options.incremental, options.cache_dir = False, os.devnull  # a cached module has no expressions
    options.follow_imports = "silent"
    sources = create_source_list(paths, options)
    result = build.build(sources, options)
    assert not result.errors, result.errors
    for source in sources:
        found = get_subexpressions(result.files[source.module])
        narrowed = [each for each in found if _is_narrowed(each, result.types)]
        yield source.path, {(each.end_line, each.end_column) for each in narrowed}


def _is_narrowed(read: nodes.Expression, inferred: dict[nodes.Expression, types.Type]) -> bool:
    if not isinstance(read, nodes.MemberExpr) or read not in inferred or read.expr not in inferred:
        return False
    declared = set()
    for owner in _classes(inferred[read.expr]):
        symbol = owner.get(read.name) if isinstance(owner, nodes.TypeInfo) else None
        if symbol is not None and isinstance(symbol.node, nodes.Var):
            is_frozen = symbol.node.is_property  # a field of a frozen struct or a named tuple
            if not (is_frozen and isinstance(read.expr, nodes.NameExpr)):
                declared |= _classes(symbol.type)
        elif (
            symbol is not None
            and isinstance(symbol.node, nodes.Decorator)
            and symbol.node.var.is_property
        ):
            declared |= _classes(symbol.node.func.type.ret_type)
    return bool(declared - _classes(inferred[read]))


def _classes(annotation: types.Type | None) -> set[object]:
    """Return a type's alternatives as mypyc checks them: without type arguments and literal values."""
    match proper := types.get_proper_type(annotation):
        case types.UnionType():
            return {each for item in proper.items for each in _classes(item)}
        case types.Instance():
            return {proper.type}
        case types.LiteralType():
            return _classes(proper.fallback)
        case types.TupleType():
            return _classes(proper.partial_fallback)
        case types.TypeVarType():
            return set()  # substitution is not narrowing
    return {type(proper)}


def _mutable_attributes(module: ast.Module) -> Iterator[str]:
    """Yield the names of properties, and of the attributes that are assigned outside a constructor."""
    for function in _find(module, _FUNCTIONS):
        if "property" in map(ast.unparse, function.decorator_list):
            yield function.name
        for each in _find(function, ast.Attribute):
            if isinstance(each.ctx, ast.Store):
                if (function.name, ast.unparse(each.value)) != ("__init__", "self"):
                    yield each.attr


def _narrowing(function: ast.AST, read: ast.Attribute, narrowed: set[_Position]) -> _Position:
    """Return where the read's type was last established: by a test, or by an assignment that always runs."""
    text = ast.unparse(read)
    mentions = [each for each in _find(function, ast.Attribute) if ast.unparse(each) == text]
    tests = {_end(each) for each in mentions if isinstance(each.ctx, ast.Load)} - narrowed
    found = [_start(function), *tests]
    for parent in ast.walk(function):
        for block in (getattr(parent, "body", None), getattr(parent, "orelse", None)):
            if block and isinstance(block, list) and _end(read) <= _end(block[-1]):
                assignments = [each for each in block if isinstance(each, ast.Assign)]
                found += [_end(each) for each in assignments if each.targets[0] in mentions]
    # In `a.b if a.b else c`, the test follows the read.
    for choice in _find(function, ast.IfExp):
        if read in ast.walk(choice.body) and any(
            _start(choice.test) < at <= _end(choice.test) for at in found
        ):
            found.append(_start(choice))
    return max(position for position in found if position <= _start(read))


def _calls_between(function: ast.AST, start: _Position, read: ast.Attribute) -> Iterator[str]:
    """Yield what can run between `start` and the read, including in an earlier iteration of a loop."""
    loops = [each for each in _find(function, _LOOPS) if start < _start(each) <= _start(read)]
    end = max([_start(read), *map(_end, loops)])
    for each in _find(function, (ast.Call, *_SUSPENSIONS)):
        if start < _end(each) <= end:
            name = (
                ast.unparse(each.func)
                if isinstance(each, ast.Call)
                else type(each).__name__.lower()
            )
            if name not in _PURE_BUILTINS:
                yield name.rpartition(".")[2]


def _find(tree: ast.AST, kinds: type | tuple[type, ...]) -> list:
    return [node for node in ast.walk(tree) if isinstance(node, kinds)]


def _start(node: ast.AST) -> _Position:
    return node.lineno, node.col_offset


def _end(node: ast.AST) -> _Position:
    return node.end_lineno, node.end_col_offset
