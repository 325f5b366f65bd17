"""These flags set a node's addresses in every command that makes it a member of a cluster."""

from collections.abc import Callable
from typing import Any

import click

from cluster.defaults import CLUSTER_PORT

_OPTIONS = (
    click.option("--advertise-addr", default="", help="The address that other nodes reach this one at."),
    click.option(
        "--listen-addr",
        default=f"0.0.0.0:{CLUSTER_PORT}",
        show_default=True,
        help="The address to listen on for other nodes.",
    ),
    click.option(
        "--data-path-addr",
        default="",
        help="The address for traffic between containers, if it is another one.",
    ),
)


def address_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --advertise-addr, --listen-addr and --data-path-addr to a command."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command
