"""Read a Compose service's lifecycle hooks, `post_start` and `pre_stop`."""

from cluster.extensions.container import label
from cluster.extensions.hooks import Hook, hooks_text
from shoal.compose.syntax import reading
from shoal.compose.syntax.node import ComposeError, Node
from shoal.compose.syntax.reading import Config

KEYS = {"post_start": "post-start", "pre_stop": "pre-stop"}
"""And the label's name."""


def read_hooks(node: Node) -> list[Config]:
    """Read a list of hooks into its long form."""
    return reading.items(node, _hook)


def _hook(item: Node) -> Config:
    known: dict[str, reading.Reader] = {
        "command": reading.command,
        "user": reading.text,
        "privileged": reading.truth,
        "working_dir": reading.text,
        "environment": reading.pairs,
    }
    found = reading.section(item, known)
    if not found.get("command"):
        raise ComposeError(item, "command is missing")
    return found


def labels(given: Config) -> dict[str, str]:
    """Return the labels for a service's hooks."""
    return {
        label(name): hooks_text(tuple(map(_made, given[key]))) for key, name in KEYS.items() if given.get(key)
    }


def _made(given: Config) -> Hook:
    variables = {name: value or "" for name, value in given.get("environment", {}).items()}
    return Hook(**{**given, "command": tuple(given["command"]), "environment": variables})
