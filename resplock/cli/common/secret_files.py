"""Read secrets from files, as provided by Docker, Kubernetes and systemd.

An option such as --requirepass has a companion, --requirepass-file, that names a file with the value. Either
may come from a flag, the environment or the configuration file, but they are mutually exclusive. Click
processes options in any order, so each callback checks for the other option.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from resplock.errors import ConfigError
from resplock.system.text_files import decode

type Callback = Callable[[click.Context, click.Parameter, Any], Any]


def read_secret(path: Path, *, is_list: bool = False) -> str:
    """Return the secret in a file, without a byte order mark or trailing newlines. Raises ConfigError.

    is_list: whether the file may have several secrets, which whitespace separates.
    """
    try:
        text = decode(path, path.read_bytes()).rstrip("\n")
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}") from error
    if is_list:
        text = " ".join(text.split())
    if not text:
        raise ConfigError(f"{path} is empty")
    if "\n" in text:
        raise ConfigError(f"{path} has several lines; expected a single line with the secret")
    return text


def or_from(companion: str) -> Callback:
    """Return the callback for a secret option. `companion` is the name of its file option."""

    def callback(context: click.Context, parameter: click.Parameter, value: str) -> str:
        assert parameter.name is not None
        if not _is_given(context, companion):
            return value
        if _is_given(context, parameter.name):
            raise _both(context, parameter, companion)
        # The file's callback ran first and stored the secret. Keep it, and mark it as explicitly set.
        context.set_parameter_source(parameter.name, ParameterSource.COMMANDLINE)
        secret: str = context.params[parameter.name]
        return secret

    return callback


def into(name: str, *, is_list: bool) -> Callback:
    """Return the callback for a file option, which stores the file's secret in the option `name`."""

    def callback(context: click.Context, parameter: click.Parameter, path: Path | None) -> None:
        if path is None:
            return
        if _is_given(context, name):
            raise _both(context, parameter, name)
        try:
            context.params[name] = read_secret(path, is_list=is_list)
        except ConfigError as error:
            raise click.BadParameter(f"{error}.", context, parameter) from error
        context.set_parameter_source(name, ParameterSource.COMMANDLINE)

    return callback


def _is_given(context: click.Context, name: str) -> bool:
    """Return whether an option has already been processed and was set explicitly."""
    return context.get_parameter_source(name) not in (None, ParameterSource.DEFAULT)


def _both(context: click.Context, parameter: click.Parameter, other: str) -> click.BadParameter:
    flag = "--" + other.replace("_", "-")
    return click.BadParameter(f"{flag} is also set; specify only one of them.", context, parameter)
