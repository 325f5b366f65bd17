"""/shoal/volumes shows where replicated volumes' data is, and makes and acknowledges failovers."""

from collections.abc import Sequence

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import NotFound
from cluster.objects import Node, Service, Task
from cluster.objects.replicated_volume import Failover, Mirror, ReplicatedVolume
from cluster.rbac import UserRole
from cluster.system.wall_clock import is_doubtful
from cluster.values.stack_label import STACK
from cluster.values.timestamps import rfc3339
from cluster.volumes.replicated import max_age
from manager.admission.lookup import find_node
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import confirm, read, seen
from manager.audit.volumes import failover_text, missing
from manager.backup.schedule import last_backed_up
from manager.deployments.own_volumes import Ownership
from manager.deployments.restored.undoable import set_aside_by
from manager.replicated_volumes.backend import backend_of
from manager.replicated_volumes.checker import acknowledge_illegal_change
from manager.replicated_volumes.drbd.status import capacity, percent, state
from manager.replicated_volumes.nodes import owner_host
from manager.replicated_volumes.problem_kinds import short_name
from manager.replicated_volumes.problems import hostname, printable, volume_problems
from manager.replicated_volumes.users import services_naming
from manager.replicated_volumes.visible import names_of, visible_volumes
from manager.store import Transaction, View

MAX_ACKNOWLEDGED = 10
"""A volume keeps so many acknowledged failovers; the audit log has the earlier ones."""


class _FailoverRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """The body names the copy's node by name or id; empty: the newest copy."""

    node: str = ""
    force: bool = False


@documented(returns=list[Json])
async def list_volumes(request: web.Request) -> web.Response:
    """List the replicated volumes."""
    view, now = (await read(request)).view, request.app[ACCESS].clock.now()
    visible = seen(request, view)
    volumes = visible_volumes(view, visible)
    services: dict[str, list[Service]] = {}
    for service in visible.all(Service) if volumes else ():
        for name in names_of(view, service):
            services.setdefault(name, []).append(service)
    return answer([_volume_json(view, each, services.get(each.id, ()), now) for each in volumes])


@documented(returns=Json)
async def inspect_volume(request: web.Request) -> web.Response:
    """Show a replicated volume, with its copies, failovers and problems."""
    view, name = (await read(request)).view, request.match_info["name"]
    visible = seen(request, view)
    volume = _existing(next((each for each in visible_volumes(view, visible) if each.id == name), None), name)
    return answer(_volume_json(view, volume, services_naming(visible, name), request.app[ACCESS].clock.now()))


@documented(body=_FailoverRequest, returns=Json)
async def fail_over(request: web.Request) -> web.Response:
    """Fail a volume over to a copy.

    The response describes the failover, with the span of time that is missing. With `Lossless`, nothing is
    missing: a sync volume's secondary was asked to take over.
    """
    who, name, clock = caller(request), request.match_info["name"], request.app[ACCESS].clock
    who.require(UserRole.OPERATOR)
    wanted = await body(request, _FailoverRequest)

    def write(tx: Transaction) -> Json:
        volume = _existing(tx.get(ReplicatedVolume, name), name)
        node_id = find_node(tx, wanted.node).id if wanted.node else ""
        user, now = who.name or "a user", clock.now()
        changed, failover = backend_of(volume).by_hand(tx, volume, node_id, user, now, force=wanted.force)
        tx.update(changed)
        return _failover_json(failover) if failover in changed.failovers else _lossless_json(failover)

    return answer(await writes(request).update_retrying(write))


@documented(returns=Json)
async def acknowledge(request: web.Request) -> web.Response:
    """Acknowledge a volume's failovers.

    The response lists them in `Failovers`. An admin also acknowledges an `IllegalChange` of its state.
    """
    who, name, clock = caller(request), request.match_info["name"], request.app[ACCESS].clock
    who.require(UserRole.OPERATOR)
    await confirm(request)  # with nothing to acknowledge there is no write that would confirm the state

    def write(tx: Transaction) -> Json:
        stored = tx.get(ReplicatedVolume, name)
        finding = acknowledge_illegal_change(tx, name) if who.role is UserRole.ADMIN else ""
        result: Json = {"IllegalChange": finding} if finding else {}
        if finding and (stored is None or stored.removed):
            return result | {"Failovers": []}
        volume = _existing(stored, name)
        marked = {
            each.generation: replace(each, acknowledged_at=clock.now(), acknowledged_by=who.name)
            for each in volume.failovers
            if not each.acknowledged_at
        }
        if marked:
            failovers = tuple(marked.get(each.generation, each) for each in volume.failovers)
            # Events and the audit log are told from this write, so it keeps all that it marks.
            tx.update(replace(volume, failovers=failovers[-max(MAX_ACKNOWLEDGED, len(marked)) :]))
        return result | {"Failovers": [_failover_json(each) for each in marked.values()]}

    return answer(await writes(request).update_retrying(write))


def _existing(volume: ReplicatedVolume | None, name: str) -> ReplicatedVolume:
    if volume is None or volume.removed:
        raise NotFound(f"replicated volume {name} not found: `shoal volume ls` shows them")
    return volume


def _volume_json(view: View, volume: ReplicatedVolume, services: Sequence[Service], now: int) -> Json:
    """Return the volume's JSON. Durations are in ns, sizes in bytes."""
    task = view.get(Task, volume.task_id)
    uses = task is not None and not task.status.state.terminal
    names = sorted(service.spec.name for service in services)
    writers = [task.name] if task is not None and uses and task.service_name in names else []
    backed_up = last_backed_up(cluster.backups if (cluster := view.cluster()) else None, volume.id)
    return {
        "Name": volume.id,
        "CreatedAt": rfc3339(volume.created_at),
        "Labels": dict(volume.labels),
        "Node": printable(owner_host(view.by_id(Node), volume)),
        "NodeID": volume.node_id,
        "Size": volume.size,
        "Storage": volume.storage,
        "Error": printable(volume.errors.get(volume.node_id, "")),
        "Services": names,
        "Stack": Ownership(view).stack_of(volume.id, dict(volume.labels).get(STACK, "")),
        "Writers": writers or (["a container"] if volume.in_use and not uses else []),
        "LastBackup": rfc3339(backed_up) if backed_up is not None else None,
        "TaskID": volume.task_id if uses else "",
        **(_sync_json(view, volume, volume.sync, now) if volume.sync else _async_json(view, volume, now)),
        "Failovers": [_failover_json(each) for each in volume.failovers],
        "SetAside": [
            {
                "ID": each.id,
                "Node": hostname(view, each.node_id),
                "NodeID": each.node_id,
                "Time": rfc3339(each.at),
                "TimeDoubtful": is_doubtful(
                    each.at,
                    (other.at for other in volume.set_aside[:place] if other.node_id == each.node_id),
                    now,
                ),
                "Size": each.size,
                "Reason": each.reason,
                "SetAsideBy": msgspec.to_builtins(set_aside_by(view, volume.id, each.node_id, each.id)),
                "Modified": rfc3339(each.modified) if each.modified else None,
            }
            for place, each in enumerate(volume.set_aside)
        ],
        "Problems": [
            {"Kind": short_name(each.kind), "Message": each.text, "Advice": each.advice}
            for each in volume_problems(view, [volume], now)
        ],
    }


def _async_json(view: View, volume: ReplicatedVolume, now: int) -> Json:
    return {
        "Replication": "async",
        "WantedCopies": volume.most_copies,
        "Every": volume.every,
        "MaxAge": max_age(volume),
        **({"Capacity": volume.capacity} if volume.capacity else {}),
        "Copies": _copies_json(view, volume, now),
    }


def _sync_json(view: View, volume: ReplicatedVolume, mirror: Mirror, now: int) -> Json:
    """Return the mirror's state. The secondary is among `Copies` too."""
    last = mirror.verification
    at = now if mirror.in_sync else mirror.outdated_at
    secondary = {
        "Node": hostname(view, mirror.secondary),
        "NodeID": mirror.secondary,
        "Time": rfc3339(at) if at else None,
        "Age": max(0, now - at) if at else None,
        "Error": printable(volume.errors.get(mirror.secondary, "")),
    }
    return {
        "Replication": "sync",
        "Copies": [secondary] if mirror.secondary else [],
        "Sync": {
            "Secondary": secondary["Node"],
            "State": state(view.by_id(Node), volume.node_id, mirror),
            "InSync": mirror.in_sync,
            "Percent": percent(mirror),
            "ToCopy": mirror.to_copy,
            "OutdatedSince": rfc3339(mirror.outdated_at) if mirror.outdated_at else None,
            "Capacity": capacity(mirror),
            "WantedCapacity": mirror.size,
            "RebuildAfter": mirror.rebuild_after,
            "Verification": last
            and {
                "AskedAt": rfc3339(last.asked_at),
                "EndedAt": rfc3339(last.ended_at) if last.ended_at else None,
                "Different": last.different,
                "Error": printable(last.error),
            },
        },
    }


def _copies_json(view: View, volume: ReplicatedVolume, now: int) -> list[Json]:
    """Return the copies, the newest first; one that is wanted and not whole yet has no time and no age."""
    times = {copy.node_id: copy.at for copy in volume.copies}
    nodes = {*times, *volume.receivers, *volume.errors} - {volume.node_id}
    return [
        {
            "Node": hostname(view, node_id),
            "NodeID": node_id,
            "Time": rfc3339(times[node_id]) if node_id in times else None,
            "Age": max(0, now - times[node_id]) if node_id in times else None,
            "Error": printable(volume.errors.get(node_id, "")),
        }
        for node_id in sorted(nodes, key=lambda node_id: (-times.get(node_id, 0), node_id))
    ]


def _lossless_json(failover: Failover) -> Json:
    text = f"is failing over from {failover.from_host} to {failover.to_host}: no synced write is missing"
    return _failover_json(failover) | {"Lossless": True, "Message": printable(text)}


def _failover_json(failover: Failover) -> Json:
    return {
        "Time": rfc3339(failover.at),
        "From": failover.from_host,
        "To": failover.to_host,
        "By": failover.by,
        "MissingFrom": rfc3339(failover.copy_at),
        "MissingUntil": rfc3339(failover.at),
        "DownSince": rfc3339(failover.lost_at) if failover.lost_at else None,
        "Missing": missing(failover),
        "AcknowledgedAt": rfc3339(failover.acknowledged_at) if failover.acknowledged_at else None,
        "AcknowledgedBy": failover.acknowledged_by,
        "Message": printable(failover_text(failover)),
    }
