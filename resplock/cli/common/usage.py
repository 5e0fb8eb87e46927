"""Help output and usage errors: sections in --help, the two meanings of `-h`, missing values, and typos."""

from __future__ import annotations

from collections.abc import Collection
from difflib import get_close_matches
from typing import Any

import click

_REDIS_NAMES = {"bind": "host", "dir": "data-dir", "pass": "password"}
"""Options of redis-server and redis-cli whose equivalents have names that are not similar."""


class SectionOption(click.Option):
    """An option that `SectionedCommand` lists under the heading `section`."""

    def __init__(self, *args: Any, section: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.section = section


class SectionedCommand(click.Command):
    """A command whose --help groups the options by section."""

    sections: tuple[str, ...] = ("Options",)
    """The leading sections; the others follow in order of appearance. Plain options go into the first."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. For an option of Redis, suggest its equivalent instead of a similar name."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            name = _REDIS_NAMES.get(error.option_name.removeprefix("--"))
            if name is None or not any(f"--{name}" in each.opts for each in self.params):
                raise
            message = f"No such option {error.option_name!r}. Did you mean '--{name}'?"
            raise click.UsageError(message, ctx) from error

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows: dict[str, list[tuple[str, str]]] = {section: [] for section in self.sections}
        for option in self.get_params(ctx):
            if isinstance(option, click.Option) and (row := option.get_help_record(ctx)):
                rows.setdefault(getattr(option, "section", self.sections[0]), []).append(row)
        for section, section_rows in rows.items():
            if section_rows:
                with formatter.section(section):
                    formatter.write_dl(section_rows)


def did_you_mean(word: str, candidates: Collection[str]) -> str:
    """Return a question that suggests the candidate closest to `word`, or "" if none is close."""
    if (name := _REDIS_NAMES.get(word.lower())) and name in candidates:
        return f"Did you mean {name!r}?"
    matches = get_close_matches(word.lower(), candidates, n=1, cutoff=0.7)
    return f"Did you mean {matches[0]!r}?" if matches else ""


def check_options(command: click.Command, args: list[str]) -> list[str]:
    """Return a command's arguments with a bare `-h` replaced by `--help`.

    `-h HOST` selects a node, as in redis-cli. Raises UsageError if the command has no such option, because
    printing the help would exit with status 0, which a script would take for success. Also raises it if
    an option would take the next option as its value, as in `--requirepass $EMPTY --auto-join`.
    """
    flags = {"--", *(flag for each in command.params for flag in each.opts + each.secondary_opts)}
    flags_with_value = {
        flag
        for option in command.params
        if isinstance(option, click.Option) and not option.is_flag
        if not isinstance(option.flag_value, str)  # otherwise the value is optional
        for flag in option.opts
    }
    wraps_command = not command.context_settings.get("allow_interspersed_args", True)
    words = enumerate(args)
    for index, word in words:
        if word == "--" or (wraps_command and not word.startswith("-")):
            break
        if word == "-h":
            following = args[index + 1] if index + 1 < len(args) else "--"
            if following.startswith("-"):
                return [*args[:index], "--help", *args[index + 1 :]]
            if word not in flags_with_value:
                hint = " Did you mean '--host'?" if "--host" in flags_with_value else ""
                raise click.UsageError(
                    f"Unexpected argument {following!r}: for '{command.name}', -h shows the help.{hint}"
                )
        if word in flags_with_value:
            _, value = next(words, (0, ""))
            if value.startswith("-") and (flag := value.partition("=")[0]) in flags:
                raise click.UsageError(
                    f"Option {word!r} requires a value, but is followed by {flag!r}. Is a variable empty? "
                    "To pass that as the value, join the two with `=`."
                )
    return args
