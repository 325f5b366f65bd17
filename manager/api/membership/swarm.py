"""/swarm serves the cluster's settings and join tokens. Init, join and leave are shoald's."""

from ipaddress import ip_network
from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.request import body, object_version, strict_flag
from cluster.defaults import HEARTBEAT_PERIOD
from cluster.engine_json import cluster_json
from cluster.errors import InvalidArgument, OutOfSequence
from cluster.objects import Cluster, Node
from cluster.pki.identity import new_join_token
from cluster.pki.root_ca import issuer
from cluster.protocol.codec import carried
from cluster.rbac import UserRole
from cluster.spec import ClusterSpec, DispatcherConfig, EncryptionConfig
from cluster.spec.stored_form import stored_cluster
from cluster.states import NodeState, Role
from cluster.validation.ipam import check_pools, taken_on
from cluster.validation.specs import check_cluster
from cluster.values.quantities import whole
from manager.allocator.networks import ingress_network
from manager.api.access import ACCESS, Access, cluster_of
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import state
from manager.ca.root import joining_root, signing, wanted_tls
from manager.dispatcher.liveness import heartbeat_period
from manager.keys.locks import with_autolock
from manager.store import Transaction, View
from manager.store.format import reminders


async def inspect_swarm(request: web.Request) -> web.Response:
    """GET /swarm shows the cluster; only admins get the join tokens."""
    view = await state(request)
    cluster = with_shown_period(cluster_of(view), view.count(Node))
    tokens = caller(request).may(UserRole.ADMIN)
    return answer(cluster_json(cluster, issuer=_issuer(cluster), tokens=tokens))


async def update_swarm(request: web.Request) -> web.Response:
    """POST /swarm/update changes settings and the root CA, and rotates join tokens and the unlock key."""
    access = request.app[ACCESS]
    index = object_version(request, "swarm")
    spec = await body(request, ClusterSpec)
    check_cluster(spec)
    before = cluster_of(await access.confirmed())
    access.store.check_version(before, index)
    settings = merged(before.spec, spec)
    repooled = _with_pools(request, before)
    changed = replace(repooled, spec=settings)
    if spec.ca_config is not None:
        changed = await access.authority.changed(repooled, settings, spec.ca_config)

    def update(tx: Transaction) -> None:
        cluster = cluster_of(tx)
        access.store.check_version(cluster, index)
        if cluster.root_ca != before.root_ca:  # a rotation has ended since the new one was worked out
            raise OutOfSequence()
        root = changed.root_ca
        tokens = root.join_tokens
        if strict_flag(request, "rotateWorkerToken"):
            tokens = replace(
                tokens, worker=new_join_token(joining_root(root, access.clock.now()), access.rng)
            )
        if strict_flag(request, "rotateManagerToken"):
            tokens = replace(
                tokens, manager=new_join_token(joining_root(root, access.clock.now()), access.rng)
            )
        wanted = replace(_with_pools(request, cluster), spec=changed.spec)
        timed = with_asked_period(wanted, cluster, spec.dispatcher, tx.count(Node))
        locked = with_autolock(timed, access.rng, rotate=strict_flag(request, "rotateManagerUnlockKey"))
        tx.update(replace(locked, root_ca=replace(root, join_tokens=tokens)))

    await writes(request).update_retrying(update)
    return web.Response()


def _with_pools(request: web.Request, cluster: Cluster) -> Cluster:
    """The cluster with the address pools that the request names, for networks made from now on. (dockerd has
    no such parameters.) Raises InvalidArgument."""
    pools = tuple(filter(None, request.query.get("defaultAddrPool", "").split(",")))
    text = request.query.get("subnetSize", "")
    if not pools and not text:
        return cluster
    size = whole(text or "0", 32)
    if size is None:
        raise InvalidArgument(f"invalid subnetSize: {text!r}")
    changed = replace(
        cluster,
        default_address_pool=pools or cluster.default_address_pool,
        subnet_size=size or cluster.subnet_size,
    )
    check_pools(changed.default_address_pool, changed.subnet_size)
    return changed


def merged(old: ClusterSpec, new: ClusterSpec) -> ClusterSpec:
    """Return the cluster's settings with the given ones replaced; those left out stay."""
    changes: dict[str, Any] = {}
    for field in msgspec.structs.fields(ClusterSpec):
        given, before = getattr(new, field.name), getattr(old, field.name)
        if given is None or field.name == "name":
            continue
        if isinstance(given, EncryptionConfig):
            pass  # false is a value, too: autolock is turned off
        elif isinstance(given, msgspec.Struct) and isinstance(before, msgspec.Struct):
            inner = {
                f.name: getattr(given, f.name)
                for f in msgspec.structs.fields(type(given))
                if getattr(given, f.name) != f.default
            }
            given = replace(before, **inner)
        changes[field.name] = given
    return stored_cluster(carried(old, replace(old, **changes)))


async def unlock_key(request: web.Request) -> web.Response:
    """GET /swarm/unlockkey returns the unlock key, which is empty without autolock."""
    return answer({"UnlockKey": cluster_of(await state(request)).unlock_key})


async def swarm_info(request: web.Request) -> web.Response:
    """GET /internal/info gives shoald the Swarm part of GET /info, also without a leader."""
    access = request.app[ACCESS]
    return answer(info(access, access.store.view()))


def info(access: Access, view: View) -> dict[str, Any]:
    """Return what this manager knows of the cluster, for `docker info`."""
    cluster = view.cluster()
    nodes = list(view.all(Node))
    managers = [node for node in nodes if node.role is Role.MANAGER and node.manager_status is not None]
    own = view.get(Node, access.node_id)
    result: dict[str, Any] = {
        "NodeID": access.node_id,
        "NodeAddr": own.manager_status.address.rpartition(":")[0] if own and own.manager_status else "",
        "LocalNodeState": "active" if cluster is not None else "pending",
        "ControlAvailable": cluster is not None,
        "Error": access.error() or ("" if access.known_leader() else access.no_leader()),
        "RemoteManagers": [
            {"NodeID": node.id, "Addr": node.manager_status.address}
            for node in managers
            if node.manager_status
        ],
        "Nodes": len(nodes),
        "Managers": len(managers),
    }
    warnings = (
        [*access.warnings(), *reminders(view), *_rotation(cluster, nodes), *_without_ingress(view, nodes)]
        if access.known_leader()
        else []
    )
    if warnings:
        result["Warnings"] = warnings
    if cluster is not None:
        result["Cluster"] = cluster_json(
            with_shown_period(cluster, len(nodes)), issuer=_issuer(cluster), tokens=False
        )
    return result


def _rotation(cluster: Cluster | None, nodes: list[Node]) -> list[str]:
    """Warn that a CA rotation waits for nodes that are away."""
    if cluster is None or cluster.root_ca.rotation is None:
        return []
    wanted = wanted_tls(cluster)
    away = [node for node in nodes if node.status.state is NodeState.DOWN and node.tls != wanted]
    if not away:
        return []
    names = ", ".join(sorted(node.display_name for node in away))
    advice = "start or unlock them, or strike them off (docker node rm --force)"
    return [f"a new root CA waits for nodes that are down: {names}; {advice}"]


def _without_ingress(view: View, nodes: list[Node]) -> list[str]:
    """Warn of nodes whose addresses lie in the subnet of the ingress network."""
    ingress = ingress_network(view)
    subnets = [ip_network(each.subnet) for each in (*ingress.subnets, *ingress.subnets6)] if ingress else []
    where, count = taken_on(subnets, nodes)
    if ingress is None or not count:
        return []
    name = f"network {ingress.spec.name} ({', '.join(map(str, subnets))})"
    advice = "make it anew with another --subnet (docker network create --ingress)"
    return [f"{name} can't be on {where}: services' ports are not open there; {advice}"]


def _issuer(cluster: Cluster) -> tuple[bytes, bytes]:
    return issuer(signing(cluster.root_ca).certificate)


def with_shown_period(cluster: Cluster, nodes: int) -> Cluster:
    """Return the cluster with the heartbeat period that is in force among so many nodes."""
    return _with_period(cluster, heartbeat_period(cluster, nodes))


def with_asked_period(
    changed: Cluster, before: Cluster, asked: DispatcherConfig | None, nodes: int
) -> Cluster:
    """Return the changed cluster with the period that a request asks for; 0 lets the managers choose.

    Clients change the cluster's settings by sending all of them back. So the API shows the heartbeat period
    that is in force, and takes the same period for no change: managers that chose it go on choosing.
    """
    if asked is None or asked.heartbeat_period == heartbeat_period(before, nodes):
        stored = before.spec.dispatcher
        return _with_period(changed, (stored.heartbeat_period if stored else 0) or HEARTBEAT_PERIOD)
    fixed = replace(changed, heartbeat_fixed=bool(asked.heartbeat_period))
    return _with_period(fixed, asked.heartbeat_period or HEARTBEAT_PERIOD)


def _with_period(cluster: Cluster, period: int) -> Cluster:
    dispatcher = replace(cluster.spec.dispatcher or DispatcherConfig(), heartbeat_period=period)
    return replace(cluster, spec=replace(cluster.spec, dispatcher=dispatcher))
