"""Advice repeats what the user has typed, so that it reaches the same cluster, project and environment."""

import re
import shlex
from collections.abc import Sequence
from itertools import pairwise

import click

from cluster.errors import ShoalError
from shoal.cli.session import ARGUMENTS

_CONNECTION_OPTIONS = {
    "host": "-H",
    "docker_context": "-c",
    "tlscacert": "--tlscacert",
    "tlscert": "--tlscert",
    "tlskey": "--tlskey",
}
_SECRET = re.compile(
    r"://[^/@\s]*:[^/@\s]*@"  # a password in a URL
    r"|\s(-e|--env|--env-add)[\s=]?\w+="  # the value of a variable
    r"|(password|passwd|pass|token)[\s=]|\w(secret|_key)=",
    re.IGNORECASE,
)


def with_command(error: ShoalError, arguments: Sequence[str] | None = None) -> str:
    """Return an error's message. If flags override the error, it ends with the typed command and those.

    A command that may hold a secret is not repeated, as errors end up in logs.
    """
    if arguments is None:
        context = click.get_current_context(silent=True)
        arguments = context.meta.get(ARGUMENTS, ()) if context else ()
    flags = [flag for flag in error.overrides if flag not in arguments]
    if not flags or not arguments or _SECRET.search(" ".join(arguments)):
        return str(error)
    end = _end_of_options(arguments)
    return f"{error}:\n`{shlex.join(['shoal', *arguments[:end], *flags, *arguments[end:]])}`"


def _end_of_options(arguments: Sequence[str]) -> int:
    for position, pair in enumerate(pairwise(arguments)):
        if pair == ("service", "create"):  # all words after its image are the container's
            return position + len(pair)
    return arguments.index("--") if "--" in arguments else len(arguments)


def shoal_line(*arguments: str) -> str:
    """Return the `shoal` command with these arguments, after the options that chose the cluster."""
    context = click.get_current_context(silent=True)
    given = context.find_root().params if context else {}
    words = ["shoal", "--tlsverify"] if given.get("tlsverify") else ["shoal"]
    for name, option in _CONNECTION_OPTIONS.items():
        if given.get(name) and not _SECRET.search(str(given[name])):
            words += [option, str(given[name])]
    return shlex.join([*words, *arguments])
