"""Help output and usage errors: sections in --help, the two meanings of `-h`, missing values, and typos."""

from collections.abc import Collection
from difflib import get_close_matches
from typing import Any, override

import click

from resplock.limits import DATABASES

_REDIS_NAMES = {
    "aclfile": "users-file",
    "bind": "host",
    "cluster-announce-hostname": "announce-host",
    "cluster-announce-ip": "announce-host",
    "cluster-announce-port": "announce-port",
    "cluster-enabled": "announce-cluster",
    "dir": "data-dir",
    "include": "config",
    "loglevel": "log-level",
    "pass": "password",
    "replica-announce-ip": "announce-host",
    "replica-announce-port": "announce-port",
    "replicaof": "join",
    "slaveof": "join",
    "tls-replication": "tls-cluster",
    "user": "users-file",
}
"""Options of redis-server and redis-cli whose equivalents have other names."""
_NEEDLESS_REDIS_NAMES = {
    name: reason
    for names, reason in (
        (
            "save appendonly appendfsync appendfilename appenddirname dbfilename stop-writes-on-bgsave-error",
            "every write is synced to disk, in data-dir",
        ),
        ("min-replicas-to-write min-replicas-max-lag", "every write needs a quorum"),
        ("masterauth masteruser", "nodes authenticate each other with cluster-secret"),
        ("notify-keyspace-events", "keyspace events are always on"),
        ("databases", f"there are always {DATABASES} databases"),
        (
            "daemonize pidfile supervised",
            "a node runs in the foreground, under your service manager",
        ),
        ("logfile syslog-enabled", "a node logs to standard error"),
        ("tcp-keepalive", "TCP keepalive is always on"),
    )
    for name in names.split()
}
"""Settings of redis-server that have no equivalent, and why."""


class SectionOption(click.Option):
    """An option that `SectionedCommand` lists under the heading `section`."""

    def __init__(self, *args: Any, section: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.section = section


class SectionedCommand(click.Command):
    """A command whose --help groups the options by section."""

    sections: tuple[str, ...] = ("Options",)
    """The leading sections; the others follow in order of appearance. Plain options go into the first."""
    is_server = False
    """Whether the command takes the place of redis-server, whose settings a user may try."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. For an option of Redis, suggest its equivalent instead of a similar name."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            word = error.option_name.removeprefix("--")
            if self.is_server and (advice := needless_setting(word)):
                raise click.UsageError(
                    f"No such option {error.option_name!r}. {advice}", ctx
                ) from error
            name = _REDIS_NAMES.get(word)
            if name is None or not any(f"--{name}" in each.opts for each in self.params):
                raise
            message = f"No such option {error.option_name!r}. Did you mean '--{name}'?"
            raise click.UsageError(message, ctx) from error

    @override
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows: dict[str, list[tuple[str, str]]] = {section: [] for section in self.sections}
        for option in self.get_params(ctx):
            if isinstance(option, click.Option) and (row := option.get_help_record(ctx)):
                rows.setdefault(getattr(option, "section", self.sections[0]), []).append(row)
        for section, section_rows in rows.items():
            if section_rows:
                with formatter.section(section):
                    formatter.write_dl(section_rows)


def needless_setting(name: str) -> str:
    """Return why a setting of redis-server is not needed, or "" for any other name."""
    reason = _NEEDLESS_REDIS_NAMES.get(name.lower())
    return f"Remove this Redis setting: {reason}." if reason else ""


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
    an option would take the next option as its value, as in `--requirepass $EMPTY --auto-join`, or if a
    switch has a value, as in redis-server's `--protected-mode no`.
    """
    flags = {"--", *(flag for each in command.params for flag in each.opts + each.secondary_opts)}
    flags_with_value = {
        flag
        for option in command.params
        if isinstance(option, click.Option) and not option.is_flag
        if not isinstance(option.flag_value, str)  # otherwise the value is optional
        for flag in option.opts
    }
    takes_arguments = any(isinstance(each, click.Argument) for each in command.params)
    switches = {
        flag: option
        for option in command.params
        if isinstance(option, click.Option) and option.is_bool_flag and not takes_arguments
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
        flag, has_value, value = word.partition("=")
        if flag in switches:
            _check_switch(
                switches[flag], flag, value if has_value else "".join(args[index + 1 : index + 2])
            )
        if word in flags_with_value:
            _, value = next(words, (0, ""))
            if value.startswith("-") and (flag := value.partition("=")[0]) in flags:
                raise click.UsageError(
                    f"Option {word!r} requires a value, but is followed by {flag!r}. Is a variable empty? "
                    "To pass that as the value, join the two with `=`."
                )
    return args


def _check_switch(option: click.Option, flag: str, following: str) -> None:
    """Raise UsageError, with the equivalent, if a yes or no follows a switch."""
    if following.lower() in ("yes", "true", "on", "1"):
        advice = f"Write only {flag!r}."
    elif following.lower() in ("no", "false", "off", "0"):
        advice = f"Write {option.secondary_opts[0]!r}." if option.secondary_opts else "Omit it."
    else:
        return
    raise click.UsageError(f"Option {flag!r} takes no value. {advice}")
