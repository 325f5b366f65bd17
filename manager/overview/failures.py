"""The overview lists the controllers' failures among its problems."""

from cluster.objects import Config, Network, Node, Secret, Service, Task, Volume
from manager.controller.board import WHOLE, Board
from manager.explain.formatting import host, many, place, sentence
from manager.overview.problem import Problem, capped
from manager.store import View

_MAX_SHOWN = 10


def controller_problems(board: Board, seen: View, *, restricted: bool) -> list[Problem]:
    """Describe each failure. A `restricted` caller hears only of the objects in `seen`."""
    named = ((failure, _name(seen, failure.subject)) for failure in list(board.failures.values()))
    shown = [
        Problem(
            f"controller/{failure.controller}/{failure.subject}",
            sentence(failure.about(name or failure.subject)),
            "Report it, with what `journalctl -u shoald` shows there.",
        )
        for failure, name in named
        if name or not restricted or failure.subject == WHOLE
    ]
    return capped(
        shown,
        _MAX_SHOWN,
        lambda more: f"The leader's controllers have {many(more, 'more failure')}: its log has all.",
    )


def _name(view: View, id: str) -> str:
    for kind in (Service, Network, Volume, Secret, Config):
        if (stored := view.get(kind, id)) is not None:
            return f"{kind.kind} {stored.spec.name}"  # type: ignore[attr-defined]
    if (task := view.get(Task, id)) is not None:
        return f"task {place(task)}"
    return f"node {host(view, id)}" if view.get(Node, id) is not None else ""
