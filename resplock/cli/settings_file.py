"""Parse the TOML file given by --config, and explain common syntax errors.

As in flags and variables, keywords such as `yes` are case-insensitive, whitespace around a value is ignored
(except in passwords), and `~` in a path expands to the home directory.
"""

import re
import tomllib
import unicodedata
from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec

from resplock.cli.common.usage import did_you_mean, needless_setting
from resplock.errors import ConfigError
from resplock.system.text_files import CURLY_QUOTES, decode

_BARE_VALUE = re.compile(r"^([^=#\n]+=[ \t]*)([\w+-][\w+.: -]*?)(?=[ \t]*(?:#|$))", re.MULTILINE)
"""Matches a key and its value, if that is a number, a boolean, a date or a time."""


class SettingsFile(msgspec.Struct, frozen=True):
    """The settings in a TOML file. `values` (as text) and `lines` are both keyed by setting name."""

    path: Path
    values: dict[str, str]
    lines: dict[str, int]

    def location(self, name: str) -> str:
        """Return a setting's file and line number, for error messages."""
        return f"{self.path}, line {self.lines[name]}"


def read_file(path: Path, known: Collection[str], textual: Collection[str] = ()) -> SettingsFile:
    """Read the settings in a TOML file. `known` lists the valid names, with `_` in place of `-`.

    Values are returned as text, like environment variables, and click validates them like flags. Raises
    ConfigError if the file cannot be read or parsed, or has an unknown or duplicate name.

    textual: the settings whose value is free text, such as a password. An unquoted value is rejected if
    parsing changes it, as from 12_345 to 12345.
    """
    try:
        data = path.read_bytes()
    except OSError as error:
        raise ConfigError(f"cannot read the configuration file {path}: {error.strerror}") from error
    text = decode(path, data)
    try:
        parsed = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(_syntax_error(path, text, str(error))) from error
    file = SettingsFile(path, {}, {})
    for key, value in parsed.items():
        name = key.replace("-", "_").lower()
        line = _line_of(key, text)
        if name not in known:
            raise ConfigError(f"{path}, line {line}: {_unknown_setting(key, value, known)}")
        if name in file.values:
            raise ConfigError(
                f"{path}, line {line}: {key} is already set on line {file.lines[name]}"
            )
        file.lines[name] = line
        if name in textual and not isinstance(value, str | list | dict):
            if str(value) != _as_written(key, text):  # never show the value: it may be a password
                raise ConfigError(
                    f"{file.location(name)}: {key} is text, but TOML reads this value as "
                    f'{_type_name(value)}, which changes it. Put the value in quotes: {key} = "..."'
                )
            value = str(value)
        file.values[name] = _as_text(name, value, file)
    return file


def _as_written(key: str, text: str) -> str:
    """Return the source text of an unquoted value, which tomllib does not keep, by quoting all of them."""
    return str(tomllib.loads(_BARE_VALUE.sub(r"\1'\2'", text))[key])


def _type_name(value: object) -> str:
    if isinstance(value, bool):
        return "a boolean"
    return "a number" if isinstance(value, int | float) else "a date or time"


def _unknown_setting(key: str, value: Any, known: Collection[str]) -> str:
    if isinstance(value, dict):
        return (
            f"unknown setting: {key}. Settings belong at the top level, not in a table like [{key}]"
        )
    names = sorted(name.replace("_", "-") for name in known)
    word = key.replace("_", "-")
    hint = needless_setting(word) or did_you_mean(word, names) or "--help lists the settings"
    return f"unknown setting: {key}. {hint}"


def _as_text(name: str, value: Any, file: SettingsFile) -> str:
    if isinstance(value, str | int):
        return str(value)
    if name == "cluster":
        if isinstance(value, list) and all(isinstance(node, str) for node in value):
            return ",".join(value)
        allowed = 'a string, or a list such as ["n1=10.0.0.1:7379", "n2=10.0.0.2:7379"]'
    elif name == "lock_age_patterns":
        if isinstance(value, list) and all(
            isinstance(each, str) and re.fullmatch(r"[^,\s]+", each) for each in value
        ):
            return ",".join(value)
        allowed = (
            'a string, or a list such as ["jobs/*", "billing:*"], with ? for a comma or a space'
        )
    else:
        allowed = "a string, an integer, true or false"
    raise ConfigError(f"{file.location(name)}: {name} must be {allowed}")


def _line_of(key: str, text: str) -> int:
    """Return the number of the line that starts with this key or TOML table, or 1 if there is none."""
    parsed = re.search(rf"^[ \t]*\[*[ \t]*[\"']?{re.escape(key)}(?![\w-])", text, re.MULTILINE)
    return text.count("\n", 0, parsed.start()) + 1 if parsed else 1


def _syntax_error(path: Path, text: str, reason: str) -> str:
    """Return the error message for invalid TOML: the parser's reason, and a suggested fix."""
    number = re.search(r" \(at line (\d+), column \d+\)$", reason)
    lines = text.rstrip().split("\n")
    where = min(int(number[1]) if number else len(lines), len(lines))
    # tomllib's "Cannot ..." errors are about duplicate keys and tables, not about the line's syntax.
    advice = "" if reason.startswith("Cannot") else _suggest_fix(lines[where - 1])
    return f"{path}, line {where}: not valid TOML: {reason}{advice and '. ' + advice}"


def _suggest_fix(line: str) -> str:
    """Suggest a fix for a common mistake in the line. Never show the value, which may be a password."""
    name, equals, value = (part.strip() for part in line.partition("="))
    for character in line:
        if character in CURLY_QUOTES:
            return f'Replace {character} with a straight quote (")'
        if character != " " and unicodedata.category(character) in ("Zs", "Cf"):
            return f"Remove the invisible character {unicodedata.name(character)}"
    if not equals:
        return "Expected name = value"
    if value in ("True", "False", "TRUE", "FALSE"):
        return f"Write {value.lower()} in lower case"
    if "\\" in value:
        return f"Use single quotes for a value with backslashes: {name} = '...'"
    if value[:1] not in ("'", '"', "[", "{"):
        return f'Put the value in quotes: {name} = "..."'
    return ""
