"""A user names an object by its id, its name, or a prefix of the id that fits only one."""

from collections.abc import Sequence
from typing import TypeVar

from cluster.errors import BadRequest, NotFound
from cluster.objects import Network, Node, Service, StoreObject, Task
from cluster.states import NodeState, Role
from manager.store import View
from manager.store.node_keys import hostname_key

T = TypeVar("T", bound=StoreObject)


def _find(view: View, cls: type[T], what: str, named: Sequence[T]) -> T:
    if (exact := view.get(cls, what)) is not None:
        return exact
    matches = named or (view.by_prefix(cls, what) if what else [])
    if len(matches) == 1:
        return matches[0]
    if matches:
        raise BadRequest(f"{cls.kind} {what} is ambiguous ({len(matches)} matches found)")
    raise NotFound(f"{cls.kind} {what} not found")


def find(view: View, cls: type[T], what: str) -> T:
    """Return the object with this id, name or id prefix, of a kind whose names are unique.

    Raises NotFound, BadRequest when several fit.
    """
    named = view.by_name(cls, what)
    return _find(view, cls, what, [] if named is None else [named])


def find_service(view: View, what: str) -> Service:
    """Return the service with this id, name or id prefix."""
    return find(view, Service, what)


def find_network(view: View, what: str) -> Network:
    """Return the swarm-scoped network with this id, name or id prefix."""
    return find(view, Network, what)


def find_node(view: View, what: str) -> Node:
    """Return the node with this id, hostname or id prefix. Raises BadRequest if several have the hostname."""
    named = view.nodes_with(hostname_key(what)) if what else ()
    if len(named) > 1 and view.get(Node, what) is None:
        raise BadRequest(f"node {what} is ambiguous ({len(named)} matches found): {_namesake_advice(named)}")
    return _find(view, Node, what, named)


def _namesake_advice(nodes: Sequence[Node]) -> str:
    """Name the ids to choose from. A node that is down is mostly the earlier record of a rejoined machine."""
    advice = "use an id, " + " or ".join(f"{node.id} ({node.status.state})" for node in nodes)
    for node in nodes:
        if node.status.state is NodeState.DOWN:
            demotion = f"`shoal node demote {node.id}` and " if node.spec.role is Role.MANAGER else ""
            advice += f". To remove the node that is down, run {demotion}`shoal node rm --force {node.id}`"
    return advice


def find_task(view: View, what: str) -> Task:
    """Return the task with this id, full name or id prefix."""
    named = [task for task in view.all(Task) if task.name == what] if "." in what else []
    return _find(view, Task, what, named)
