"""/nodes lists, inspects, updates (labels, availability, role) and removes nodes."""

from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body, flag, object_version, parse_filters
from cluster.engine_json import node_json
from cluster.errors import InvalidArgument
from cluster.objects import Node
from cluster.protocol.codec import carried
from cluster.seams import MILLISECOND
from cluster.spec import NodeSpec
from cluster.states import Availability, NodeState, Role
from cluster.validation.specs import check_labels, check_values
from manager.admission.lookup import find_node
from manager.api.access import ACCESS, Managers, cluster_of
from manager.api.answer import answer
from manager.api.caller import writes
from manager.api.membership.quorum import check_quorum_without
from manager.api.reads import read
from manager.data.choices import release_fileless
from manager.explain.drain import Outcome, claimed_data, forecast
from manager.images.problems import loss
from manager.removals.nodes import dropped_deletions
from manager.store import Transaction, View

_DEMOTION_POLLS = 50
_FILTERS = frozenset({"id", "label", "membership", "name", "node.label", "role"})


async def list_nodes(request: web.Request) -> web.Response:
    """GET /nodes."""
    filters = parse_filters(request, _FILTERS)
    roles = filters.words("role", [role.value for role in Role])
    memberships = filters.words("membership", ("accepted", "pending"))
    state = await read(request)
    nodes = [
        node
        for node in state.view.all(Node)
        if filters.prefix("id", node.id)
        and filters.prefix("name", node.description.hostname, node.spec.name)
        and filters.swarm_labels(node.description.engine.labels)
        and filters.swarm_labels(node.spec.labels, "node.label")
        and (not roles or node.role.value in roles)
        and (not memberships or "accepted" in memberships)
    ]
    return answer([described(node, state.managers) for node in nodes])


async def inspect_node(request: web.Request) -> web.Response:
    """GET /nodes/{id}."""
    state = await read(request)
    return answer(described(find_node(state.view, request.match_info["id"]), state.managers))


def described(node: Node, managers: Managers) -> dict[str, object]:
    """Return the node with its leadership and reachability."""
    reachability = (
        "reachable" if node.id in managers.reachable else ("unreachable" if managers.known else "unknown")
    )
    return node_json(node, leader=node.id == managers.leader, reachability=reachability)


async def update_node(request: web.Request) -> web.Response:
    """POST /nodes/{id}/update. A changed role is carried out by the role manager."""
    access = request.app[ACCESS]
    index = object_version(request, "node")
    spec = await body(request, NodeSpec)
    check_values(spec)
    check_labels(spec.labels)
    what = request.match_info["id"]

    def check(view: View) -> tuple[Node, bool]:
        """The node as it is, and whether it is to be a manager no more."""
        node = find_node(view, what)
        access.store.check_version(node, index)
        demoted = spec.role is Role.WORKER and node.spec.role is Role.MANAGER
        if demoted:
            check_not_the_last(view, node)
        return node, demoted

    async def managers() -> Managers:
        return (await access.confirmed_read()).managers

    present, demoted = check(await access.confirmed())
    if demoted:
        await check_quorum_without(present.id, managers, access.clock)

    def update(tx: Transaction) -> None:
        node, _ = check(tx)
        tx.update(replace(node, spec=carried(node.spec, replace(spec, labels=spec.labels or {}))))

    drains = spec.availability is Availability.DRAIN and present.spec.availability is not Availability.DRAIN
    fates = forecast((await read(request)).view, present) if drains else []
    await writes(request).update_retrying(update)
    warnings = [each.message for each in fates if each.outcome is not Outcome.MOVES]
    return answer({"Warnings": warnings}) if warnings else web.Response()


def check_not_the_last(view: View, node: Node) -> None:
    """Refuse to demote the last manager."""
    if not any(n.spec.role is Role.MANAGER and n.id != node.id for n in view.all(Node)):
        raise InvalidArgument(
            "attempting to demote the last manager of the swarm: promote another node first (docker node "
            "promote), or end the swarm (docker swarm leave --force)"
        )


async def delete_node(request: web.Request) -> web.Response:
    """DELETE /nodes/{id} removes a node, whose certificate is then refused."""
    access = request.app[ACCESS]
    what = request.match_info["id"]
    force = flag(request, "force")

    for _ in range(_DEMOTION_POLLS):  # the role manager is still carrying out the command before this one
        present = find_node(await access.confirmed(), what)
        if present.role is not Role.MANAGER or present.spec.role is Role.MANAGER:
            break
        await access.clock.sleep(100 * MILLISECOND)

    def delete(tx: Transaction) -> list[str]:
        node = find_node(tx, what)
        if node.role is Role.MANAGER or node.spec.role is Role.MANAGER:
            raise InvalidArgument(
                f"node {node.id} is a cluster manager and is a member of the raft cluster. "
                "It must be demoted to worker before removal"
            )
        if not force and node.status.state is NodeState.READY and not access.agents.has_left(node.id):
            raise InvalidArgument(
                f"node {node.id} is not down and can't be removed: let it leave the swarm first "
                "(on the node: docker swarm leave), or force the removal. "
                "If you have just switched the node off, try again in a few seconds"
            )
        release_fileless(tx, node)
        if (lost := " ".join(filter(None, (claimed_data(tx, node), loss(tx, node.id))))) and not force:
            raise InvalidArgument(
                f"{lost} To keep the data, bring the node back and run `shoal node update --availability "
                f"drain {node.id}`. `shoal node rm --force {node.id}` removes the node anyway."
            )
        warnings = [each for each in (lost, dropped_deletions(tx, node)) if each]
        cluster = cluster_of(tx)
        tx.update(replace(cluster, removed_nodes=(*cluster.removed_nodes, node.id)))
        tx.delete(Node, node.id)
        return warnings

    warnings = await writes(request).update_retrying(delete)
    return answer({"Warnings": warnings}) if warnings else web.Response()
