"""Advice repeats what the user has typed, so that it reaches the same cluster, project and environment."""

import shlex
from collections.abc import Sequence
from itertools import pairwise, product

import click

from cluster.errors import EITHER, NO_NODE, ShoalError
from shoal.cli.advised import SECRET, connection_options
from shoal.cli.session import ARGUMENTS


def with_command(error: ShoalError, arguments: Sequence[str] | None = None) -> str:
    """Return an error's message. If flags override the error, it ends with the typed command and those.

    A command that may hold a secret is not repeated, as errors end up in logs.
    """
    if arguments is None:
        context = click.get_current_context(silent=True)
        arguments = context.meta.get(ARGUMENTS, ()) if context else ()
    if any(flag.startswith("--node=") for flag in error.overrides):  # these are the whole choice of nodes
        arguments = _without_option(arguments, "--node")
    flags = [flag for flag in error.overrides if flag not in (*arguments, NO_NODE)]
    if not flags or not arguments or SECRET.search(" ".join(arguments)):
        return str(error)
    end = _end_of_options(arguments)
    if "compose" in arguments and all(flag.startswith("--profile=") for flag in flags):
        end = arguments.index("compose") + 1  # the project's options come before the verb
    choices = product(*(flag.split(EITHER) for flag in flags))
    commands = (shlex.join(["shoal", *arguments[:end], *choice, *arguments[end:]]) for choice in choices)
    return f"{error}:\n" + "\n".join(f"`{command}`" for command in commands)


def in_environment(name: str) -> str:
    """Return the typed command for an environment. Only before a command's name does -e always mean that.

    The arguments are left out if they may hold a secret, or an -e that was meant as the environment.
    """
    context = click.get_current_context()
    arguments = context.meta.get(ARGUMENTS, ())
    if not arguments or "-e" in arguments or SECRET.search(" ".join(arguments)):
        return f"shoal -e {name}{context.command_path.removeprefix(context.find_root().command_path)} …"
    return shlex.join(["shoal", "-e", name, *arguments])


def _without_option(arguments: Sequence[str], option: str) -> list[str]:
    pairs = pairwise(["", *arguments])
    return [word for before, word in pairs if option not in (before, word.partition("=")[0])]


def _end_of_options(arguments: Sequence[str]) -> int:
    for position, pair in enumerate(pairwise(arguments)):
        if pair == ("service", "create"):  # all words after its image are the container's
            return position + len(pair)
    return arguments.index("--") if "--" in arguments else len(arguments)


def shoal_line(*arguments: str) -> str:
    """Return the `shoal` command with these arguments, after the options that chose the cluster."""
    return shlex.join(["shoal", *connection_options(), *arguments])
