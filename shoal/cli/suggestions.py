"""A command that does not exist is answered with those that the user may have meant."""

import re
from difflib import get_close_matches

import click

_UNKNOWN = re.compile(r"No such command (['\"])(.*)\1\.")
"""Before version 8.4, click has no class for this error."""
_OF_APPLICATIONS = ("compose", "stack", "service")
"""A verb that one of these lacks may be a command of the top, or of `compose`."""
_GROUPS = ("stack", "service", "node", "swarm", "volume", "image")
"""A verb without a group may be of these."""
_SYNONYMS = {
    "add": "create",
    "apply": "deploy",
    "bash": "exec",
    "build": "deploy",
    "console": "exec",
    "delete": "rm",
    "describe": "inspect",
    "destroy": "down",
    "list": "ls",
    "remove": "rm",
    "revert": "rollback",
    "sh": "exec",
    "shell": "exec",
    "show": "inspect",
    "ssh": "exec",
    "tail": "logs",
    "undo": "rollback",
    "unset": "rm",
}
"""Other tools have these words for a command of ours."""


def with_suggestions(error: click.ClickException) -> click.ClickException:
    """Return the error for an unknown command with suggestions, and any other error as it is."""
    context = error.ctx if isinstance(error, click.UsageError) else None
    if context is None or not (unknown := _UNKNOWN.match(error.message)):
        return error
    meant = " or ".join(f"`{each}`" for each in suggestions(context, unknown[2]))
    return click.UsageError(unknown[0] + (f" Did you mean {meant}?" if meant else ""), context)


def suggestions(context: click.Context, typed: str) -> list[str]:
    """Return the commands that `typed` may stand for, after the group of that context."""
    word, here = typed.lower(), _commands(context)
    if word == "help":
        return [f"{context.command_path} --help"]
    verbs = (word, _SYNONYMS.get(word, word))
    root = context.find_root()
    of_applications = context is root or context.info_name in _OF_APPLICATIONS
    daily = _commands(_group(root, "compose")) | _commands(root) if of_applications else {}
    others = (_commands(_group(root, name)) for name in _GROUPS if context is root)
    return (
        _exact(verbs, here)
        or _exact(verbs, daily)
        or _close(word, here, 0.8)
        or [line for commands in others for line in _exact(verbs, commands)]
        or _close(word, daily | here if context is root else here, 0.6)
    )


def _group(root: click.Context, name: str) -> click.Context:
    assert isinstance(root.command, click.Group)
    return click.Context(root.command.get_command(root, name) or click.Command(name), root, name)


def _commands(context: click.Context) -> dict[str, str]:
    """Return the whole line of each command that a group shows, by its name."""
    group = context.command
    if not isinstance(group, click.Group):
        return {}
    return {name: f"{context.command_path} {name}" for name in group.list_commands(context)}


def _exact(verbs: tuple[str, ...], commands: dict[str, str]) -> list[str]:
    return [commands[verb] for verb in verbs if verb in commands][:1]


def _close(word: str, commands: dict[str, str], likeness: float) -> list[str]:
    swapped = [name for name in commands if sorted(name) == sorted(word)]
    return [commands[name] for name in swapped or get_close_matches(word, commands, 2, likeness)]
