"""An upgraded cluster keeps its log settings, and gets a hint while they let logs grow without limit."""

from cluster.objects import Node
from manager.store import View


def log_hints(view: View) -> list[str]:
    """Return a sentence that names nodes whose tasks' logs have no limit by default; none if all have."""
    cluster = view.cluster()
    defaults = cluster.spec.task_defaults if cluster else None
    if cluster is None or cluster.bounded_logs or (defaults and defaults.log_driver):
        return []
    names = [node.description.hostname for node in view.all(Node) if node.description.unbounded_logs]
    if not names:
        return []
    return [
        f"logs grow without limit on {', '.join(names[:3])}{' and others' if names[3:] else ''}: "
        'set "log-opts": {"max-size": "10m", "max-file": "3"} in daemon.json, and reload shoald'
    ]
