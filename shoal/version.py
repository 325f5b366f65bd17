"""Finds Shoal's own version, and provides the `--version` of its commands."""

from collections.abc import Callable
from typing import Any

import click

from cluster.values.version import VERSION


def own_version() -> str:
    """Return this installation's version."""
    return VERSION


def version_option(program: str) -> Callable[..., Any]:
    """Return the option `--version`, which prints the version and exits."""

    def show(context: click.Context, _: click.Parameter, wanted: bool) -> None:
        if wanted and not context.resilient_parsing:
            click.echo(f"{program}, version {own_version()}")
            context.exit()

    return click.option(
        "-v",
        "--version",
        is_flag=True,
        is_eager=True,
        expose_value=False,
        callback=show,
        help="Show the version and exit.",
    )
