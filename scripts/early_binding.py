"""Give mypyc a copy of each module in which global names are bound early, when the module is imported.

mypyc binds the classes, functions and `Final` constants of compiled modules early. It looks up all other
globals by name on every use, which costs 100 to 300 instructions. That includes every msgspec struct, because
those cannot be compiled. So the copy declares each constant `Final`, and has a `Final` alias for each import
that its functions use:

    from resplock import operations as ops; ops__Done__: Final = ops.Done

    def apply() -> ops.Done:
        return ops__Done__()

mypy checks the copy, and every line keeps its number, so tracebacks match the source.

Replacing such a name at run time has no effect on compiled code. Numbers and strings are left alone: mypyc
inlines those that are `Final`, and the simulator changes the others.
"""

import ast
import importlib
from collections.abc import Collection, Iterator, Sequence
from enum import Enum, EnumType
from pathlib import Path
from types import BuiltinFunctionType, FunctionType, ModuleType

_PACKAGES = (
    "resplock",
    "msgspec",
    "itertools",
    "operator",
    "zlib",
    "_bisect",
    "_heapq",
    "_operator",
)
"""The packages whose classes and functions are bound. mypy and mypyc recognize many others by name."""
_IMPORT = "from typing import Final, TypeIs"

type _Position = tuple[int, int]
"""A line number, and an offset in the line's UTF-8 bytes."""


def shadow_options(paths: Sequence[str], directory: Path) -> list[str]:
    """Write copies of the compiled modules to `directory`. Return the options that make mypy read them."""
    names = [path.removesuffix(".py").replace("/", ".") for path in paths]
    options = []
    for path, name in zip(paths, names, strict=True):
        text = bind_early(Path(path).read_bytes(), vars(importlib.import_module(name)), names)
        copy = directory / path
        if not copy.exists() or copy.read_bytes() != text:  # keeps mypy's cache valid
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(text)
        options += ["--shadow-file", path, str(copy)]
    return options


def bind_early(source: bytes, namespace: dict[str, object], compiled: Collection[str]) -> bytes:
    """Return the copy of a module. namespace: its globals. compiled: the names of all compiled modules."""
    copy = _Copy(ast.parse(source), namespace, compiled)
    lines = source.split(b"\n")
    for (line, start), (end_line, end), text in sorted(copy.edits, reverse=True):
        assert line == end_line
        lines[line - 1] = lines[line - 1][:start] + text.encode() + lines[line - 1][end:]
    return b"\n".join([*lines, *sorted(each.encode() for each in copy.functions)])


class _Copy:
    """Finds the differences between a module and its copy."""

    def __init__(
        self, tree: ast.Module, namespace: dict[str, object], compiled: Collection[str]
    ) -> None:
        self.edits: set[tuple[_Position, _Position, str]] = set()
        """The start, end and new text of each replacement."""
        self.functions: set[str] = set()
        """The functions to append, one line each."""
        self._namespace, self._compiled = namespace, compiled
        self._imports: dict[str, ast.Import | ast.ImportFrom] = {}
        self._locals: set[str] = set()
        for statement in tree.body:
            self._read_definition(statement)
        for function in _outermost_functions(tree):
            self._locals = _local_names(function)
            for statement in function.body:
                self._visit(statement)

    def _read_definition(self, statement: ast.stmt) -> None:
        """Record a top-level import, or declare a constant `Final`."""
        match statement:
            case ast.Import(names) | ast.ImportFrom(_, names):
                self._imports |= dict.fromkeys(map(_imported_name, names), statement)
                return
            case ast.Assign([ast.Name(name) as target]):
                additions = {_end(target): ": Final"}
            case ast.AnnAssign(ast.Name(name), kind) if "Final" not in ast.unparse(kind):
                additions = {_start(kind): "Final[", _end(kind): "]"}
            case _:
                return
        if _is_constant(name, self._namespace.get(name)):
            additions[_start(statement)] = f"{_IMPORT}; "
            self.edits |= {(at, at, text) for at, text in additions.items()}

    def _visit(self, node: ast.AST) -> None:
        """Replace the imported names in a function, except where mypy expects a type."""
        children = list(ast.iter_child_nodes(node))
        match node:
            case ast.Name() | ast.Attribute() if self._is_bindable(node):
                self.edits.add((_start(node), _end(node), self._alias(node)))
                return
            case ast.Compare(
                ast.Call(ast.Name("type"), [value]) as call,
                [ast.Is() | ast.IsNot() as operator],
                [ast.Name() | ast.Attribute() as kind],
            ) if self._is_bindable(kind) and "__final__" in vars(self._resolve(kind)):
                if call.end_lineno == node.end_lineno:
                    prefix = "not " if isinstance(operator, ast.IsNot) else ""
                    self.edits.add((_start(call.func), _end(call.func), prefix + self._test(kind)))
                    self.edits.add((_end(call), _end(node), ""))
                children = [value]
            case ast.Name(name) if (
                getattr(self._resolve(node), "__name__", "") == "resplock.limits"
            ):
                # With this form of import, mypyc looks up only a limit, and not its module too.
                at = _end(self._imports[name])
                self.edits.add((at, at, "; import resplock.limits"))
            case ast.pattern() | ast.arg():
                return
            case ast.Attribute() | ast.Subscript() | ast.BinOp():
                children = [each for each in children if not isinstance(self._resolve(each), type)]
            case ast.Call(ast.Name("cast"), [annotation, _]) | ast.AnnAssign(annotation=annotation):
                children.remove(annotation)
            case ast.FunctionDef(returns=ast.expr() as annotation):
                children.remove(annotation)
        for child in children:
            self._visit(child)

    def _alias(self, node: ast.expr) -> str:
        """Declare the alias of an imported name, and return it."""
        dotted = ast.unparse(node)
        alias = f"{dotted.replace('.', '__')}__"  # the suffix prevents name mangling
        at = _end(self._imports[dotted.partition(".")[0]])
        self.edits.add((at, at, f"; {_IMPORT}; {alias}: Final = {dotted}"))
        return alias

    def _test(self, kind: ast.expr) -> str:
        """Declare a function for `type(value) is kind`, and return its name.

        If that test fails, mypy rules out a final class, but not its alias.
        """
        alias = self._alias(kind)
        signature = f"is_{alias}(value: object) -> TypeIs[{ast.unparse(kind)}]"
        self.functions.add(f"def {signature}: return type(value) is {alias}")
        return f"is_{alias}"

    def _is_bindable(self, node: ast.Name | ast.Attribute) -> bool:
        """Return whether a name is an imported class, function or constant that mypyc would look up."""
        value = self._resolve(node)
        if value is None or not isinstance(node.ctx, ast.Load) or node.lineno != node.end_lineno:
            return False
        if isinstance(value, (type, FunctionType, BuiltinFunctionType)):
            module = value.__module__ or ""
            return module.partition(".")[0] in _PACKAGES and module not in self._compiled
        if isinstance(value, Enum):
            return type(value).__module__ not in self._compiled
        if isinstance(node, ast.Name):
            name, origin = node.id, getattr(self._imports[node.id], "module", "")
        else:
            name, origin = node.attr, getattr(self._resolve(node.value), "__name__", "")
        return _is_constant(name, value) and origin not in self._compiled

    def _resolve(self, node: ast.AST) -> object:
        """Return the value of an imported name, a module's attribute or an enum's member; otherwise None."""
        match node:
            case ast.Name(name) if name in self._imports and name not in self._locals:
                return self._namespace[name]
            case ast.Attribute(parent, name):
                owner = self._resolve(parent)
                if isinstance(owner, EnumType):
                    return owner.__members__.get(name)
                if isinstance(owner, ModuleType):
                    return getattr(owner, name, None)
        return None


def _is_constant(name: str, value: object) -> bool:
    """Return whether a global is a constant other than a number, a string or a type."""
    is_left_alone = isinstance(value, (int, float, str, bytes, type))
    return name.isupper() and not is_left_alone and type(value).__module__ != "typing"


def _outermost_functions(node: ast.Module | ast.ClassDef) -> Iterator[ast.FunctionDef]:
    for statement in node.body:
        if isinstance(statement, ast.ClassDef):
            yield from _outermost_functions(statement)
        elif isinstance(statement, ast.FunctionDef):
            yield statement


def _local_names(function: ast.FunctionDef) -> set[str]:
    """Return the names that a function, or any scope in it, binds."""
    names = set()
    for node in (each for part in (function.args, *function.body) for each in ast.walk(part)):
        match node:
            case ast.alias():
                names.add(_imported_name(node))
            case ast.Name(name, ast.Store()) | ast.arg(name) | ast.MatchMapping(rest=str(name)):
                names.add(name)
            case object(name=str(name)):  # `def`, `class`, `except ... as`, or a pattern
                names.add(name)
    return names


def _imported_name(alias: ast.alias) -> str:
    return alias.asname or alias.name.partition(".")[0]


def _start(node: ast.expr | ast.stmt) -> _Position:
    return node.lineno, node.col_offset


def _end(node: ast.expr | ast.stmt) -> _Position:
    assert node.end_lineno is not None
    assert node.end_col_offset is not None
    return node.end_lineno, node.end_col_offset
