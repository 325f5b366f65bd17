"""`shoal stack rm` names the volumes that stay, or removes the stack's own."""

import re
from collections.abc import Collection, Sequence

import msgspec
from msgspec.structs import replace

from cluster.api.deployments import Removal, WantedRemoval
from cluster.errors import NotFound, ShoalError
from cluster.objects import ReplicatedVolume, Volume
from cluster.values.stack_label import STACK
from cluster.volumes.local_data import is_only_copy
from shoal.cli.output import eprint, print_line, print_warnings
from shoal.cli.session import Session
from shoal.client.answers import ServiceJson
from shoal.client.stacks import removal
from shoal.client.stacks.expiry import expiries, when
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.state import name_of
from shoal.commands.stacks.releases import confirm
from shoal.commands.volumes import local, set_aside

_ANONYMOUS = re.compile("[0-9a-f]{64}")
"""Such a volume goes with its task."""
_HAS_COPIES = "it has data that was set aside"
_KINDS = {"local": "volume", "folder": "folder", "replicated": "replicated volume"}
_REMOVED_KINDS = {Volume.kind: "volume", ReplicatedVolume.kind: "replicated volume"}


class StackVolume(msgspec.Struct, frozen=True, rename="pascal"):
    """These are the fields of a volume or folder that matter here. `stays` says why --volumes leaves it."""

    name: str
    node: str
    kind: str = "replicated"
    stack: str = ""
    services: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()
    set_aside: tuple[object, ...] = ()
    set_aside_from: str = ""
    stays: str = ""
    mounted_by: tuple[str, ...] = ()
    unreached: str = ""
    node_id: str = msgspec.field(default="", name="NodeID")

    def __str__(self) -> str:
        return f"{_KINDS.get(self.kind, self.kind)} {self.name} on {self.node or 'no node'}"


def _why_it_stays(volume: StackVolume, stacks: Collection[str], other_services: set[str]) -> str:
    if volume.kind == "folder":
        return "a folder of the host"
    services = other_services & {*volume.services, *volume.mounted_by}
    if others := [*sorted(services), *volume.containers]:
        return f"used by {', '.join(others)}"
    if is_only_copy(volume.name):
        return _HAS_COPIES
    if volume.stack not in stacks:
        return "external, or not created by the stack"
    return _HAS_COPIES if volume.set_aside else ""


def _live_data_warning(volume: StackVolume) -> str:
    """A replicated volume's copies are part of it, so its live data can only be deleted with them."""
    return (
        f"{volume} is not deleted, because it has set-aside copies. A new deployment would get its present "
        f"data. To delete it with its copies, run `shoal volume rm --force {volume.name}` afterwards"
    )


def _kept_if_folder(volume: StackVolume) -> StackVolume:
    """Compose never deletes a bound folder, and guides rely on that when they reset a database."""
    if volume.stays or not volume.name.startswith(f"{volume.stack}_bind."):
        return volume
    command = f"shoal stack rm --volumes {volume.stack}"
    return replace(volume, stays=f"it has the data of a project folder; `{command}` deletes it")


def _loss(volume: StackVolume) -> str:
    """Announce a deletion. The label of a volume whose node is not heard is only a guess."""
    unsure = f", if the stack created it ({volume.unreached})" if volume.unreached else ""
    return f"{volume} will be deleted, with its data{unsure}"


def _guessed(volume: StackVolume, stacks: Collection[str]) -> StackVolume:
    """Go by the name where neither the volume's node nor a mount tells whose it is: it may well go."""
    if volume.stack or volume.mounted_by or not volume.unreached or is_only_copy(volume.name):
        return volume
    return replace(volume, stack=next((each for each in stacks if volume.name.startswith(f"{each}_")), ""))


def _look_up(session: Session, stacks: Sequence[str]) -> list[StackVolume]:
    """Return the volumes that these stacks own or use, and what was set aside of them."""
    listed = [*local.catalog(session).volumes, *(each.json for each in session.client.volumes())]
    volumes = [
        _guessed(each, stacks)
        for each in msgspec.convert(listed, list[StackVolume])
        if not _ANONYMOUS.fullmatch(each.name)
    ]
    existing: list[ServiceJson] = session.engine.get("/services") if volumes else []
    stack_of = {name_of(each): (each["Spec"].get("Labels") or {}).get(STACK) for each in existing}
    services = {name for name, stack in stack_of.items() if stack in stacks}
    used = [each for each in volumes if each.stack in stacks or services.intersection(each.services)]
    names = {each.name for each in used}
    return [
        replace(each, stays=_why_it_stays(each, stacks, stack_of.keys() - services))
        for each in volumes
        if each in used or each.set_aside_from in names
    ]


def unused_volumes(session: Session, stack: str) -> list[StackVolume]:
    """Return the volumes that would go with a stack, and that none of its present services uses."""
    present: list[ServiceJson] = session.engine.get("/services", filters=Namespace(stack).filter)
    names = set(map(name_of, present))
    return [each for each in _look_up(session, [stack]) if not each.stays and names.isdisjoint(each.services)]


def remove_stacks(
    session: Session,
    stacks: Sequence[str],
    *,
    volumes: bool,
    yes: bool,
    wait: bool,
    variables: bool = False,
    keep_inputs: bool = False,
    keep_folders: bool = False,
) -> None:
    """Remove stacks, and name the volumes that stay. Raises NotFound if there is nothing of a stack.

    `volumes`: ask, unless `yes`, and delete their own volumes, too. `variables`: and their kept variables.
    `keep_inputs` is as in `WantedRemoval`. `keep_folders`: the volumes of a project's bound folders stay.
    """
    if volumes:
        wanted = WantedRemoval(volumes=True, variables=variables)
        _remove_with_volumes(session, stacks, wanted, yes=yes, keep_folders=keep_folders)
        return
    for stack in stacks:
        _remove_leaving_volumes(session, stack, wait=wait, keep_inputs=keep_inputs)


def _remove_leaving_volumes(session: Session, stack: str, *, wait: bool, keep_inputs: bool) -> None:
    """Remove a stack, and name its volumes. It is removed even if they can't be listed."""
    volumes = []
    try:
        volumes = _look_up(session, [stack])
    except ShoalError as error:
        if error.status != NotFound.status:  # the removal refuses dockerd
            print_warnings(f"the stack's volumes stay, and can't be listed now: {error}")
    removal.remove_stack(session.engine, Namespace(stack), print_line, wait=wait, keep_inputs=keep_inputs)
    _name_staying(volumes)
    if any(not each.stays for each in volumes):
        eprint(f"`shoal stack rm --volumes {stack}` deletes the stack's own volumes")
    if expiry := expiries(session.engine).get(stack):
        at = when(expiry["At"], volumes=False)
        what = "own volumes" if expiry["Volumes"] else "secrets and configs"
        print_warnings(f"the stack's {what} expire at {at}; a deployment without an expiry keeps them")


def _remove_with_volumes(
    session: Session, stacks: Sequence[str], wanted: WantedRemoval, *, yes: bool, keep_folders: bool
) -> None:
    plans = [removal.preview(session.engine, Namespace(stack).name, wanted) for stack in stacks]
    volumes = _look_up(session, stacks)
    if keep_folders:
        volumes = [_kept_if_folder(each) for each in volumes]
    copies = set_aside.outlasting(session, stacks, {each.name for each in volumes})
    for plan in plans:
        if not plan.objects and all(each.stack != plan.stack for each in volumes):
            set_aside.name_staying(copies)
            others = ". No stack was removed. Run the command again without that name" * (len(plans) > 1)
            raise NotFound(f"nothing found in stack: {plan.stack}{others}")
    objects = [each for plan in plans for each in plan.objects]
    losses = [_loss(each) for each in volumes if not each.stays]
    losses += [
        f"cluster volume {each.name} will be deleted, with its data"
        for each in objects
        if each.kind == "volume"
    ]
    losses += [
        f"the stored variables of {each.name} will be deleted" for each in objects if each.kind == "variables"
    ]
    for line in losses:
        eprint(line)
    live = [each for each in volumes if each.set_aside and each.stays == _HAS_COPIES]
    print_warnings(*map(_live_data_warning, live))
    confirm(yes or not losses)
    _name_staying([e for e in volumes if e.stays and not is_only_copy(e.name) and e not in live])
    set_aside.name_staying(each for each in copies if each.volume not in {e.name for e in live})
    named = {(each.name, each.node) for each in volumes if each.stays}
    # All begin first: a volume that only these stacks share goes, too.
    begun = [
        (plan, removal.begin(session.engine, plan.stack, _limited(wanted, plan, volumes))) for plan in plans
    ]
    left = []
    for plan, first in begun:
        ended = removal.follow(session.engine, first, wait=True)
        left += removal.tell_objects(plan, ended, print_line)
        for each in (each for each in ended.objects if each.kind in _REMOVED_KINDS):
            what = f"{_REMOVED_KINDS[each.kind]} {each.name}" + (f" on {each.node}" if each.node else "")
            if each.fate == "deleted":
                print_line(f"{what}: removed")
            elif each.fate == "doomed" and each.why:
                left.append(f"{what} could not be deleted yet, and its node will try again: {each.why}")
            elif each.fate == "kept" and (each.name, each.node) not in named:
                eprint(f"{what} stays ({each.why})")
        print_warnings(
            *(
                (
                    f"node {node} will delete its volumes and logs of stack {plan.stack} later, because "
                    f"{why}. Until then, no task of a stack with that name is scheduled on the node. If you "
                    "remove the node first, the volumes and logs stay on its disk"
                )
                for node, why in ended.nodes.items()
            )
        )
    if left:
        raise ShoalError("\n".join(left))


def _limited(wanted: WantedRemoval, plan: Removal, volumes: Sequence[StackVolume]) -> WantedRemoval:
    """Return the request that deletes only the volumes whose loss was announced."""
    by_node = {"": [each.name for each in plan.objects if each.kind == Volume.kind]}
    for volume in volumes:
        if not volume.stays:
            by_node.setdefault(volume.node_id if volume.kind == "local" else "", []).append(volume.name)
    return replace(wanted, only_volumes=by_node)


def _name_staying(volumes: Sequence[StackVolume]) -> None:
    for each in volumes:
        eprint(f"{each} stays ({each.stays})" if each.stays else f"{each} stays")
