"""Implements the `shoald` command."""

import asyncio
import logging
import os
import resource
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from cluster.errors import ShoalError
from cluster.system import malloc
from cluster.telemetry import logs
from cluster.telemetry.stalls import report_stalls
from manager import gc_tuning
from shoal.daemon.pidfile import DirectoryLock, PidFile
from shoal.daemon.settings.config import DaemonConfig
from shoal.daemon.settings.kinds import Switch
from shoal.daemon.settings.loading import load, tell_idle
from shoal.daemon.settings.options import HONOURED, OPTIONS
from shoal.version import version_option
from worker import host_support
from worker.runtime import hybrid

log = logging.getLogger("shoal.daemon")


def _flags(command: Callable[..., None]) -> Callable[..., None]:
    """Every setting that has a flag; those that have no effect here are taken and not shown."""
    for option in reversed(OPTIONS):
        if not option.flags:
            continue
        default = getattr(DaemonConfig(), option.field, "")
        told = f" ({str(default).lower() if isinstance(default, bool) else default})" if default else ""
        command = click.option(
            *option.flags,
            option.field,
            multiple=option.kind.many,
            is_flag=False,
            flag_value="true" if isinstance(option.kind, Switch) else None,
            metavar="[true|false]" if isinstance(option.kind, Switch) else "TEXT",
            hidden=option not in HONOURED,
            help=f"{option.help}{told}",
        )(command)
    return command


class _Command(click.Command):
    """The command also takes `-H=VALUE`, as dockerd does; click would keep the `=` in the value."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        long = {option.flags[0]: option.flags[-1] for option in OPTIONS if option.flags}
        parts = (word.partition("=") for word in args)
        spelled = [(long.get(flag, flag) if sign else flag) + sign + value for flag, sign, value in parts]
        return super().parse_args(ctx, spelled)


@click.command(cls=_Command, context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--config-file", type=click.Path(path_type=Path), help="JSON file with settings")
@click.option("--validate", is_flag=True, help="Only check flags, configuration file and upgrade path")
@_flags
@version_option("shoald")
def main(config_file: Path | None, validate: bool, **flags: Any) -> None:
    """Shoal's node daemon: runs containers and serves the Docker Engine API.

    SIGHUP has it read the configuration file again. SIGTERM ends it and leaves the containers running, unless
    systemd is shutting the machine down. SIGPWR stops the containers first.
    """
    if not validate and os.geteuid() != 0:
        click.echo("shoald: only root can run containers and networks: start it with sudo", err=True)
        sys.exit(1)
    if unfit := host_support.unfit_python():
        click.echo(f"shoald: {unfit}", err=True)
        sys.exit(1)
    given = _given(flags)
    try:
        config = load(given, config_file)
        if validate and os.geteuid() == 0:  # every version's `shoal upgrade` asks this of all nodes first
            from shoal.daemon import upgrade_path  # the daemon itself needs no client

            upgrade_path.check(config)
    except ShoalError as error:
        for line in str(error).splitlines():
            click.echo(f"shoald: {line}", err=True)
        sys.exit(2)
    if validate:
        for key, why in config.idle.items():
            click.echo(f"shoald: {key} changes nothing: {why}", err=True)
        click.echo("configuration OK")
        return
    logs.configure(config.level, config.log_format)
    log.info("shoald starts", extra=logs.versions())
    tell_idle(config)
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        if value := getattr(config, name):
            os.environ[name.upper()] = value
    malloc.return_freed_memory(keep=malloc.STREAMING_BYTES)
    open_files = _raise_open_files()
    gc_tuning.keep_collections_short()  # while one runs, no request or heartbeat is handled
    with gc_tuning.no_collections():
        from shoal.daemon.daemon import Daemon  # after the flags, so that --help answers at once
        from worker.migrations.chain import migrate

    try:
        with (
            PidFile(Path(config.pidfile)),
            DirectoryLock(Path(config.data_root), "--data-root"),
            DirectoryLock(Path(config.exec_root), "--exec-root"),
        ):
            hybrid.enter(Path(config.exec_root))  # before any thread exists
            migrate(Path(config.data_root).absolute(), Path(config.exec_root).absolute())
            report_stalls("shoald")
            asyncio.run(Daemon(config, open_files, lambda: load(given, config_file)).run())
    except ShoalError as error:
        log.critical("%s", error)
        sys.exit(1)
    except OSError as error:
        told = error.filename is not None and config.level != "debug"  # the place, which is enough
        log.critical("shoald can't go on: %s", error, exc_info=None if told else error)
        sys.exit(1)


def settings_of(arguments: Sequence[str]) -> DaemonConfig:
    """Return the settings of a shoald with these arguments.

    Raises:
        click.UsageError: shoald does not take the arguments.
        InvalidArgument: a setting is wrong.
    """
    flags = main.make_context("shoald", list(arguments)).params
    return load(_given(flags), flags["config_file"])


def _given(flags: Mapping[str, Any]) -> dict[str, Sequence[str]]:
    """Return the texts of the flags that were given, by the keys of the file."""
    return {
        option.key: [value] if isinstance(value, str) else value
        for option in OPTIONS
        if (value := flags.get(option.field))
    }


def _raise_open_files() -> int:
    """Lift this process's limit of open files, several of which each container takes. Returns what it was.

    Containers get the former limit: programs that close every descriptor they may have suffer from more.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return soft


if __name__ == "__main__":
    main()
