"""A removal begins here, whoever wants it, and these objects are what it takes away. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.api.deployments import WantedRemoval
from cluster.extensions.depends_on import depends_on, whole_name
from cluster.objects import (
    ClusterImage,
    Config,
    DataClaim,
    Deployment,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    Stack,
    StackRemoval,
    Volume,
)
from cluster.objects.deployment import DeploymentStatus, Fate, RemovalPhase
from cluster.rbac import Caller
from cluster.seams import Random
from cluster.values.stack_label import STACK
from manager.admission.predecessors import remember_specs
from manager.audit.records import record_removal
from manager.deployments.images.logins import remember_images
from manager.deployments.own_volumes import mounted
from manager.deployments.releases import is_unfinished, newest
from manager.images.needs import in_use
from manager.removals.lifetime import with_removed_services
from manager.removals.named import known_on_absent, named_volumes
from manager.stacks.inputs import untracked_inputs
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction, View
from manager.store.tables import name_of, stack_of

Removable = Service | Secret | Config | Network | Volume | ReplicatedVolume


def planned(view: View, stack: str, caller: Caller, wanted: WantedRemoval, now: int) -> StackRemoval:
    """Return the removal that would begin now. It takes over what an earlier one has yet to do."""
    last = view.get(StackRemoval, stack) or StackRemoval(id=stack, phase=RemovalPhase.ENDED)
    own, external = mounted(view, stack)
    new = replace(
        last,
        phase=RemovalPhase.OBJECTS,
        since=now,
        caller=caller.header(),
        expired=False,
        keeps_inputs=False,
        index=view.index,
        remnants=tuple(each for each in last.remnants if each.fate is Fate.DOOMED),
    )
    if not wanted.volumes:
        goes_on = last.phase is not RemovalPhase.ENDED
        new = replace(new, volumes=goes_on and last.volumes, variables=goes_on and last.variables)
        if wanted.keep_inputs and not new.volumes:
            new = replace(new, keeps_inputs=bool(untracked_inputs(read_stack(view, stack))))
        return new if last.nodes else replace(new, external=tuple(sorted(external)))
    new = replace(
        new,
        volumes=True,
        variables=wanted.variables,
        began=now,
        named=named_volumes(view, wanted, last, now),
        own=tuple(sorted({*own, *last.own} - external)),
        external=tuple(sorted(external)),
        nodes=tuple(node.id for node in view.all(Node)),
    )
    return replace(new, known_on_absent=known_on_absent(view, new, last))


def begin(tx: Transaction, removal: StackRemoval, caller: Caller, rng: Random) -> None:
    """Store a removal that was planned on this state. It ends the stack's deployment, and its expiry, unless
    that is also of volumes or inputs which stay."""
    stack = removal.id
    tx.create(removal) if tx.get(StackRemoval, stack) is None else tx.update(removal)
    remember_images(tx, stack, tx.of_stack(Service, stack))
    remember_specs(tx, stack, tx.of_stack(Service, stack), removal.since)
    remembered = read_stack(tx, stack)
    if (remaining := _as_removed(tx, remembered, removal)) != remembered:
        write_stack(tx, remaining)
    if (last := newest(tx, stack)) is not None and (last.status.active or is_unfinished(last)):
        status, message = DeploymentStatus.CANCELLED, "the stack was removed"
        tx.update(replace(last, status=status, message=message, ended_at=removal.since, digest=""))
    detail = "with its volumes" if removal.volumes else "its volumes stay"
    record_removal(tx, caller, rng, stack, "stack", stack, "it has expired; " * removal.expired + detail)


def _as_removed(view: View, stack: Stack, removal: StackRemoval) -> Stack:
    """Return what to remember of a stack while its data remains. Its services help to tell whether a later
    deployment is of the same project."""
    stack = replace(stack, keeps_inputs=removal.keeps_inputs, maintenance=None)
    if stack.expiry is not None and (removal.volumes or not (stack.expiry.volumes or removal.keeps_inputs)):
        stack = replace(stack, expiry=None)
    if removal.volumes:
        stack = replace(stack, removed_images={}, removed_specs={}, stopped_at={}, pulled_images={})
    if removal.volumes and (removal.variables or not stack.variables):  # nothing is left to protect
        return replace(stack, project=replace(stack.project, removed_services={}))
    return with_removed_services(stack, [each.spec for each in view.of_stack(Service, stack.id)])


def name(obj: Removable) -> str:
    """Return an object's name."""
    return obj.id if isinstance(obj, ReplicatedVolume) else name_of(obj)


def _to_remove(removal: StackRemoval, obj: Removable) -> bool:
    kept = any((each.kind, each.name) == (obj.kind, name(obj)) for each in removal.remnants)
    return obj.created_version <= removal.index and not kept


def services(view: View, removal: StackRemoval) -> list[Service]:
    """Return the services that a removal has yet to remove."""
    return [each for each in view.of_stack(Service, removal.id) if _to_remove(removal, each)]


def first_to_go(left: Sequence[Service]) -> Sequence[Service]:
    """Return the services that no other of these depends on. Those of a circle go together."""
    needed = {whole_name(each.spec, other.name) for each in left for other in depends_on(each.spec.labels)}
    return [each for each in left if each.spec.name not in needed] or left


def other_objects(view: View, removal: StackRemoval) -> list[Removable]:
    """Return the secrets, configs and networks that it has yet to remove."""
    payloads: list[Removable] = [] if removal.keeps_inputs else [*view.all(Secret), *view.all(Config)]
    every: list[Removable] = [*payloads, *view.of_stack(Network, removal.id)]
    return [each for each in every if stack_of(each) == removal.id and _to_remove(removal, each)]


def volumes(view: View, removal: StackRemoval) -> list[Removable]:
    """Return the replicated volumes and cluster volumes that it has yet to remove."""
    stack = removal.id
    own: list[Removable] = [
        *(
            each
            for each in view.all(ReplicatedVolume)
            if dict(each.labels).get(STACK) == stack and not each.removed
        ),
        *(each for each in view.all(Volume) if stack_of(each) == stack and not each.pending_delete),
    ]
    return [each for each in own if name(each) not in removal.external and _to_remove(removal, each)]


def borrowed_data(view: View, removal: StackRemoval) -> list[DataClaim]:
    """Return the claims on bound folders and external volumes that it has yet to remove.

    That data stays, and a stack that comes back must find its node. So only a stack that goes for good gives
    them up: one that has expired, or a preview, whose variables go too.
    """
    if not (removal.expired or removal.variables):
        return []
    own = (each for each in view.all(DataClaim) if each.stack == removal.id)
    return [each for each in own if each.is_folder or each.source in removal.external]


def releases(view: View, removal: StackRemoval) -> list[Deployment]:
    """Return the releases that it has yet to remove."""
    return [each for each in view.deployments_of(removal.id) if each.created_version <= removal.index]


def images(view: View, removal: StackRemoval) -> list[ClusterImage]:
    """Return the stack's built images that nothing uses, and no new deployment has handed in."""
    own = [each for each in view.all(ClusterImage) if each.stack == removal.id]
    own = [each for each in own if each.published_at <= removal.began]
    used = set(in_use(view)) if own else set()
    return [each for each in own if each.id not in used]
