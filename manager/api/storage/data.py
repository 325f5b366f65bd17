"""These routes say what a drain would do to data, and give data up."""

import posixpath
import shlex

import msgspec
from aiohttp import web

from cluster.api.documented import documented
from cluster.api.request import body
from cluster.engine_json import Json
from cluster.errors import Conflict, FailedPrecondition, InvalidArgument, NotFound
from cluster.objects import DataClaim, Node, Service, Task
from cluster.states import NodeState
from cluster.volumes.holdings import Storage, holdings
from manager.admission.lookup import find_node
from manager.api.access import ACCESS
from manager.api.answer import answer
from manager.api.caller import caller, writes
from manager.api.reads import read
from manager.data.claims import abandon
from manager.data.later_images import LaterImage, allow_any_image, later_images, require_image_of_copy
from manager.data.later_mounts import LaterMount, later_mounts_of, note_known
from manager.data.location import Location, holds, is_bound, location_of, locations
from manager.data.marks import known_copies, successor_mark
from manager.data.node_names import told_apart
from manager.data.remedies import abandon_outcome
from manager.explain.drain import forecast
from manager.rbac.scoped import unscoped
from manager.rbac.visible import may_see
from manager.store import Transaction, View


class _Abandoned(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """`Sources` are volumes' names and folders' paths; without any, all that `Node` has is meant. With `To`,
    tasks go on with what that node has under the same names; it may be `Node` itself."""

    sources: list[str] = []
    node: str = ""
    to: str = ""


@documented(returns=Json)
async def forecast_drain(request: web.Request) -> web.Response:
    """Say what a drain of a node would do to the data there.

    Each entry of `Data` has `Source`, `Service`, `Message`, and an `Outcome`: moves, waits, stays or empty.
    """
    view = (await read(request)).view
    return answer({"Data": forecast(view, find_node(view, request.match_info["id"]), caller(request).stacks)})


@documented(body=_Abandoned, returns=Json)
async def abandon_data(request: web.Request) -> web.Response:
    """Give data up, so that no task waits for it. Nothing is deleted.

    `Abandoned` lists each `Source` with its `Node`, and as `Outcome` what its task starts with.
    """
    wanted, stacks = await body(request, _Abandoned), caller(request).stacks

    def write(seen: Transaction) -> list[Json]:
        tx = unscoped(seen)
        located = _located(tx, stacks)
        target = find_node(tx, wanted.to) if wanted.to else None
        if target is not None and wanted.node and wanted.sources:
            located += _other_copies(tx, located, target)
        later = _later_mounts(tx, stacks) if wanted.sources and target is None else []
        images = _later_images(tx, stacks, target) if wanted.sources and target is not None else []
        claimed = {(each.data.source, each.node_id) for each in located}
        places = (*map(_location, later), *(image.location for _, image in images))
        unclaimed = {_key(each): each for each in places if _key(each) not in claimed}
        abandoned = []
        for each in _meant([*located, *unclaimed.values()], wanted):
            if stale := {name: image.stale for name, image in images if _key(image.location) == _key(each)}:
                for service_name in stale:
                    allow_any_image(tx, each.data.source, service_name)
                outcome = f"reverts to {', '.join(stale.values())}"
                abandoned.append({"Source": each.data.source, "Node": each.hostname, "Outcome": outcome})
                continue
            if forgotten := [one for one in later if _key(_location(one)) == _key(each)]:
                for one in forgotten:
                    note_known(tx, one.use)
                outcome = f"reverts to {forgotten[0].older}"
                abandoned.append({"Source": each.data.source, "Node": each.hostname, "Outcome": outcome})
                continue  # the copy stays the newest under its own name, which others may mount
            _check_target(each, target)
            outcome = (
                f"continues with the data that is now on {target.display_name}"
                if target
                else abandon_outcome(tx, [each])
            )
            abandoned.append({"Source": each.data.source, "Node": each.hostname, "Outcome": outcome})
            mark = successor_mark(tx, each.data.source, each.node_id, request.app[ACCESS].clock.now())
            abandon(tx, each.data.source, each.node_id, target.id if target else "", mark)
            if target is not None and target.id != each.node_id:
                require_image_of_copy(tx, each.data.source, target.id)
        return abandoned

    return answer({"Abandoned": await writes(request).update_retrying(write)})


def _located(view: View, stacks: tuple[str, ...]) -> list[Location]:
    """Return the data that holds tasks to nodes, as far as the caller sees it."""
    claims = (each for each in view.all(DataClaim) if holds(view, each))
    tasks = (each for each in view.all(Task) if not each.node_id and not each.desired_state.stops)
    located = [location_of(view, each) for each in claims if not stacks or may_see(each, stacks)]
    for task in tasks:
        if is_bound(view, task) and (not stacks or may_see(task, stacks)):
            located += locations(view, task)
    return list({(each.data.source, each.node_id): each for each in located}.values())


def _later_mounts(view: View, stacks: tuple[str, ...]) -> list[LaterMount]:
    """Return the data that keeps the caller's restored services from starting on their older data."""
    services = (each for each in view.all(Service) if not stacks or may_see(each, stacks))
    return [later for service in services for later in later_mounts_of(view, service)]


def _later_images(view: View, stacks: tuple[str, ...], target: Node) -> list[tuple[str, LaterImage]]:
    """Return the later images that are given up by keeping data on the target, with their services' names."""
    return [
        (task.service_name, later)
        for task in view.all(Task)
        if not task.desired_state.stops and (not stacks or may_see(task, stacks))
        for later in later_images(view, task)
        if later.location.node_id == target.id
    ]


def _key(location: Location) -> tuple[str, str]:
    return location.data.source, location.node_id


def _location(later: LaterMount) -> Location:
    node = later.copy.node
    return Location(later.newer, node.id, node.display_name, node)


def _other_copies(view: View, located: list[Location], target: Node) -> list[Location]:
    """Return the unclaimed copies of the target's data. Giving one up ends a divergence."""
    claimed = {(each.data.source, each.node_id) for each in located}
    return [
        Location(each.data, copy.node.id, copy.node.display_name, copy.node)
        for each in located
        if each.node_id == target.id and (mark := holdings(target)[each.data.source].mark)
        for copy in known_copies(view, each.data.source, mark.identity)
        if (copy.source, copy.node.id) not in claimed
    ]


def _meant(located: list[Location], wanted: _Abandoned) -> list[Location]:
    """Raises ShoalError unless each name means the data of one node."""
    if not wanted.sources and not wanted.node:
        raise InvalidArgument(
            "specify the volumes or folders to abandon, or a node to abandon all of its data"
        )
    there = [each for each in located if wanted.node in ("", each.node_id, each.hostname)]
    where = f" on node {wanted.node}" if wanted.node else ""
    if not wanted.sources and not there:
        raise NotFound(f"no service with the data guard has data{where}")
    if not wanted.sources and len(ids := {each.node_id for each in there}) > 1:
        raise InvalidArgument(f"several nodes are named {wanted.node}").choosing("--node", sorted(ids))
    meant = []
    for source in dict.fromkeys(posixpath.normpath(each) for each in wanted.sources):
        named = [each for each in there if each.data.source == source]
        if not named:
            raise NotFound(f"no service with the data guard has {source}{where}: see `shoal volume ls`")
        if len(named) > 1:
            hosts = sorted(told_apart({each.node_id: each.hostname for each in named}).values())
            rest = shlex.join(["--to", wanted.to, source] if wanted.to else [source])
            commands = " or ".join(f"`shoal volume abandon --node {host} {rest}`" for host in hosts)
            raise Conflict(f"{source} is on the nodes {', '.join(hosts)}: choose one with {commands}")
        meant += named
    return meant or there


def _check_target(location: Location, target: Node | None) -> None:
    source = location.data.source
    if target is None:
        return
    if target.status.state is not NodeState.READY:
        raise FailedPrecondition(f"node {target.display_name} is {target.status.state}")
    if target.id == location.node_id:  # a node does not report the copy that it has refused
        return
    held = holdings(target)[source]
    if held.kind is not Storage.FOLDER and not held.is_filled and held.mark is None:
        raise FailedPrecondition(f"node {target.display_name} reports no volume {source} with data")
