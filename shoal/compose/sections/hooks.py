"""Read a Compose service's lifecycle hooks, `post_start` and `pre_stop`."""

from cluster.extensions.container import label
from cluster.extensions.hooks import Hook, hooks_text
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongHook, LongService
from shoal.compose.syntax.node import ComposeError, Node

KEYS = {"post_start": "post-start", "pre_stop": "pre-stop"}
"""And the label's name."""


def read_hooks(node: Node) -> list[LongHook]:
    """Read a list of hooks into its long form."""
    return reading.items(node, _hook)


def _hook(item: Node) -> LongHook:
    hook = reading.record(item, LongHook)
    if not hook.get("command"):
        raise ComposeError(item, "command is missing")
    return hook


def labels(given: LongService) -> dict[str, str]:
    """Return the labels for a service's hooks."""
    return {
        label(KEYS[key]): hooks_text(tuple(map(_made, given[key])))
        for key in ("post_start", "pre_stop")
        if given.get(key)
    }


def _made(given: LongHook) -> Hook:
    variables = {name: value or "" for name, value in given.get("environment", {}).items()}
    user, folder = given.get("user", ""), given.get("working_dir", "")
    return Hook(tuple(given["command"]), user, given.get("privileged", False), folder, variables)
