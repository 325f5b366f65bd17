"""These functions format times, sizes and names for sentences."""

from cluster.objects import Node, Task
from manager.data.node_names import argument_for
from manager.store import View


def many(count: int, what: str) -> str:
    """Format a count with its noun: `1 time`, `2 times`."""
    return f"{count} {what}" + ("" if count == 1 else "s")


def host(view: View, node_id: str) -> str:
    """Return a node's hostname, or its id when it has none or is gone."""
    node = view.get(Node, node_id)
    return node.display_name if node is not None else node_id


def node_argument(view: View, node: Node) -> str:
    """Return what names a node in a command. A machine that has joined anew shares its hostname."""
    return argument_for(view, node.id)


def place(task: Task) -> str:
    """Return what `docker service ps` calls a task: `web.3`."""
    return task.name.removesuffix(f".{task.id}")


def sentence(text: str) -> str:
    """Return the words as a sentence: first letter large, a full stop at the end."""
    return text[:1].upper() + text[1:] + ("" if text.endswith((".", "?")) else ".")
