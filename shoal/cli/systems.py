"""Refuses the commands that need Linux on other systems, where `shoal` is only a client."""

import sys

import click

from cluster.errors import Unavailable

LINUX_ONLY = frozenset({"demo", "install", "playground", "uninstall"})
"""The modules of these commands can't even be imported elsewhere."""


def is_linux() -> bool:
    """Return whether this system can be a node."""
    return sys.platform == "linux"


def refusal(command: str) -> Unavailable:
    """Return the error for a command that needs Linux."""
    return Unavailable(
        f"`{command}` needs Linux. Here shoal is a client: `shoal node add USER@HOST` sets up a Linux machine"
    )


def stand_in(name: str, summary: str) -> click.Command:
    """Return a command that takes any arguments, and says that it needs Linux."""

    def refuse() -> None:
        raise refusal(f"shoal {name}")

    anything = {"ignore_unknown_options": True, "allow_extra_args": True}
    return click.Command(name, anything, refuse, help=f"{summary} It needs Linux.")
