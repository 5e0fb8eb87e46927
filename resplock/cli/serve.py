"""resplock serve: run one node in this process."""

import sys
from typing import Any, override

import click

from resplock.cli import options
from resplock.cli.common import sources
from resplock.cli.common.parameters import ENVIRONMENT_CONTEXT, with_options
from resplock.cluster.addresses import Address
from resplock.config import Settings, resolve_settings
from resplock.errors import ConfigError, ResplockError
from resplock.server.membership.cluster_list import read_list

_ARGUMENTS_KEY = f"{__name__}.arguments"


class Serve(options.SettingsCommand):
    """The `serve` command, which can reload its settings on SIGHUP."""

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, and remember them for `reload_settings`."""
        ctx.meta[_ARGUMENTS_KEY] = [*args]
        return super().parse_args(ctx, args)

    @override
    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,
    ) -> click.Context:
        """Parse the command line. Raises UsageError, or logs it and exits if the log format is JSON."""
        # Click consumes `args`, so keep a copy for a second attempt.
        words = [*args]
        try:
            return super().make_context(info_name, args, parent, **extra)
        except click.UsageError as error:
            # Parse again and ignore errors, only to find the log format.
            lenient_context = super().make_context(
                info_name,
                words,
                parent,
                resilient_parsing=True,
                ignore_unknown_options=True,
                allow_extra_args=True,
            )
            _log_in_json(lenient_context, error)
            raise

    def reload_settings(self, context: click.Context) -> Settings:
        """Reload the settings from the flags, environment and configuration file. Raises ConfigError."""
        try:
            return _settings(
                super().make_context(None, context.meta[_ARGUMENTS_KEY], context.parent)
            )
        except click.UsageError as error:
            sources.add_source(error)
            raise ConfigError(error.format_message()) from error


def _log_in_json(context: click.Context, error: click.UsageError) -> None:
    """If the log format is JSON, log the error as JSON and exit with click's status for it."""
    if context.params.get("log_format") != "json":
        return
    from resplock.server.reporting import logs

    sources.add_source(error)
    logs.configure("info", "json")
    logs.log_fatal(error.format_message())
    sys.exit(error.exit_code)


def _settings(context: click.Context) -> Settings:
    """Build the settings from a parsed command line. Raises UsageError if they conflict."""
    values = {
        name: value
        for name, value in context.params.items()
        if name not in options.NOT_SETTINGS and value is not None
    }
    try:
        if "cluster_file" in values:
            values["cluster"] = read_list(values["cluster_file"])
        settings = Settings(**values)
        explicit = options.explicit_settings(context)
        return resolve_settings(settings, explicit, _stored_address(settings))
    except ConfigError as error:
        raise click.UsageError(sources.explain(context, str(error)), context) from error


def _stored_address(settings: Settings) -> Address | None:
    """Return the address in the data directory of a node that may start although it is not listed."""
    if not settings.auto_join or settings.own_address is not None:
        return None
    from resplock.server.membership.bootstrap import stored_address  # slow import

    return stored_address(settings.data_dir)


def _check(context: click.Context, settings: Settings) -> int:
    """Run the checks of --check, print the results and the effective settings, and return the exit status."""
    import asyncio
    import logging

    import structlog

    from resplock.server.preflight import PreflightResult, check, derived_defaults

    # Silence the server's log, so that the output has only the results.
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    results = asyncio.run(check(settings))
    results += [PreflightResult("warning", text) for text in options.password_warnings(context)]
    described = options.describe_settings(context, settings, derived_defaults(settings))
    results += [PreflightResult(flag, text) for flag, text in described]
    width = max(len(each.subject) for each in results)
    for each in results:
        click.secho(f"{each.subject:{width}}  {each.text}", fg="red" if each.is_problem else None)
    return int(any(each.is_problem for each in results))


@click.command(cls=Serve, context_settings=ENVIRONMENT_CONTEXT)
@with_options(
    *options.PER_NODE,
    *options.SHARED,
    options.CONFIG,
)
@click.option(
    "--check",
    "is_check",
    is_flag=True,
    allow_from_autoenv=False,
    help="Check the settings, certificate, data directory, ports, peers and clocks, print the effective "
    "settings, and exit. The exit status is 1 if there is a problem.",
)
@click.pass_context
def serve(context: click.Context, /, is_check: bool, **_: Any) -> None:
    """Run a lock server.

    Each setting can also come from the environment as RESPLOCK_<NAME> (RESPLOCK_PORT=7380), or from the
    --config file. Flags override the environment, which overrides the file. Durations accept units, such as
    500ms, 30s or 1h30m.

    SIGTERM and SIGINT stop the server gracefully. Every acknowledged command is on disk, so kill -9 loses no
    data either. SIGHUP reloads the settings, passwords and certificates.
    """
    import structlog  # slow import; skip for --help

    from resplock.server.app import run
    from resplock.server.reporting import logs

    try:
        settings = _settings(context)
    except click.UsageError as error:
        _log_in_json(context, error)
        raise
    if is_check:
        sys.exit(_check(context, settings))
    logs.configure(settings.log_level, settings.log_format)
    for warning in options.password_warnings(context):
        structlog.get_logger().warning(warning)
    try:
        run(settings, lambda: serve.reload_settings(context))
    except ResplockError as error:
        logs.log_fatal(sources.explain(context, str(error)))
        sys.exit(1)
