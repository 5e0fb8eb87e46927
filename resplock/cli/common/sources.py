"""Track the source of each setting: a flag, an environment variable, or a line of the configuration file.

Every error about a value names its source. Service-link variables that Kubernetes and Docker inject are not
treated as settings.
"""

import os
import re
from typing import TYPE_CHECKING, Any, override

import click
from click.core import ParameterSource

if TYPE_CHECKING:
    from resplock.cli.settings_file import SettingsFile

ENVIRONMENT_PREFIX = "RESPLOCK"
_FILE_KEY = f"{__name__}.file"
_SERVICE_LINK_VAR = re.compile(rf"{ENVIRONMENT_PREFIX}_(\w+_)?PORT=(tcp|udp|sctp)://.*", re.DOTALL)
"""Matches the `<SERVICE>_PORT` variable that Kubernetes and Docker set to each service's address.

Their other variables do not collide with any setting: `<SERVICE>_SERVICE_HOST`, `_SERVICE_PORT[_<NAME>]`,
`_PORT_<NUMBER>_<PROTOCOL>[_ADDR]` (or `_PORT`, `_PROTO`), `_NAME` and `_ENV_*`.

https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables

https://docs.docker.com/engine/network/links/#environment-variables
"""


class SourceNamingGroup(click.Group):
    """A command group whose usage errors name the source of the invalid value."""

    @override
    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            add_source(error)
            raise


def add_source(error: click.UsageError) -> None:
    """Add the source of the invalid value to a usage error."""
    if isinstance(error, click.BadParameter) and error.param_hint is None:
        if error.param is not None and error.ctx is not None:
            error.param_hint = hint(error.ctx, error.param)


def drop_service_link_vars() -> None:
    """Remove service-link variables that look like settings from this process's environment."""
    for name, value in list(os.environ.items()):
        if _SERVICE_LINK_VAR.fullmatch(f"{name}={value}"):
            del os.environ[name]


def use_file_defaults(context: click.Context, file: SettingsFile) -> None:
    """Use the file's settings as the defaults of the command's other options."""
    context.default_map = file.values
    context.meta[_FILE_KEY] = file


def location(context: click.Context, parameter: click.Parameter) -> str:
    """Return a value's source, such as `RESPLOCK_PORT` or `s.toml, line 3`. Empty for a flag or default."""
    assert parameter.name is not None
    source = context.get_parameter_source(parameter.name)
    if source is ParameterSource.ENVIRONMENT:
        names = parameter.envvar or f"{ENVIRONMENT_PREFIX}_{parameter.name.upper()}"
        names = [names] if isinstance(names, str) else names
        return next((name for name in names if os.environ.get(name)), names[0])
    if source is ParameterSource.DEFAULT_MAP:
        file: SettingsFile = context.meta[_FILE_KEY]
        return file.location(parameter.name)
    return ""


def hint(context: click.Context, parameter: click.Parameter) -> str:
    """Return a setting's name for error messages: its flag, plus its source if that is not the flag."""
    named = (
        repr(max(parameter.opts, key=len))
        if isinstance(parameter, click.Option)
        else parameter.get_error_hint(context)
    )
    where = location(context, parameter)
    return f"{named} ({where})" if where else named


def explain(context: click.Context, text: str) -> str:
    """Append to an error message the source of each setting whose flag the message mentions."""
    flags = set(re.findall(r"--[a-z-]+", text))
    locations = {
        flag: location(context, parameter)
        for parameter in context.command.params
        for flag in parameter.opts
        if flag in flags
    }
    found = [f"{flag} is from {where}" for flag, where in locations.items() if where]
    return f"{text} ({'; '.join(found)})" if found else text
