"""The cluster remembers a stack for as long as something of it remains, whichever client removes it. Pure."""

from enum import Enum, auto
from functools import cached_property

from msgspec.structs import replace

from cluster.objects import (
    Config,
    DataClaim,
    Network,
    Node,
    ReplicatedVolume,
    Secret,
    Service,
    Stack,
    StackRemoval,
    StoreObject,
    Volume,
)
from cluster.objects.deployment import RemovalPhase
from cluster.objects.stacks.project import ProjectIdentity
from cluster.objects.stacks.stack import Defaults
from cluster.values.stack_label import STACK
from manager.stacks.records import emptied
from manager.store import View
from manager.store.tables import stack_of


class Presence(Enum):
    """This much of a stack exists, apart from its variables, expiry and releases."""

    ACTIVE = auto()
    """It has services, or is being deployed or removed."""
    REMAINS = auto()
    """It has data, networks, secrets or configs."""
    GONE = auto()


def is_active(view: View, name: str) -> bool:
    """Return whether a stack has services, or is being deployed or removed."""
    removal = view.get(StackRemoval, name)
    return (
        view.has_in_stack(Service, name)
        or any(each.status.active for each in view.deployments_of(name))
        or (removal is not None and removal.phase is not RemovalPhase.ENDED)
    )


def owner_of(obj: StoreObject) -> str:
    """Return the stack of an object, or "". A volume that is being deleted is no stack's any more."""
    if isinstance(obj, ReplicatedVolume):
        return "" if obj.removed else dict(obj.labels).get(STACK, "")
    return "" if isinstance(obj, Volume) and obj.pending_delete else stack_of(obj)


def stacks_with_volumes_on(node: Node) -> set[str]:
    """Return the stacks whose local volumes a node has reported."""
    described = node.description
    names = (*described.local_volumes, *described.empty_volumes)
    return {described.volume_stacks.get(name) or name.partition("_")[0] for name in names if "_" in name}


class Survey:
    """A survey tells the presence of any number of stacks, and goes through the state at most once."""

    def __init__(self, view: View) -> None:
        self.view = view

    def presence(self, name: str) -> Presence:
        """Return how much of a stack exists."""
        if is_active(self.view, name):
            return Presence.ACTIVE
        has_remains = self.view.has_in_stack(Network, name) or name in self._with_remains
        return Presence.REMAINS if has_remains else Presence.GONE

    @cached_property
    def _with_remains(self) -> set[str]:
        kinds = (Secret, Config, Volume, ReplicatedVolume, DataClaim)
        owners = {owner_of(each) for kind in kinds for each in self.view.all(kind)}
        return owners.union(*map(stacks_with_volumes_on, self.view.all(Node)))


def remembered(stack: Stack, presence: Presence) -> Stack:
    """Return what is still true of a stack, and so what a later stack of its name inherits."""
    if presence is Presence.ACTIVE:
        return stack
    if presence is Presence.REMAINS:
        # Guarded data stays guarded. A plain stack has no guard to pass on, so its successor chooses anew.
        defaults = Defaults.UNDECIDED if stack.defaults is Defaults.PLAIN else stack.defaults
        return replace(stack, defaults=defaults, inputs={})
    owner = stack.project if stack.variables else ProjectIdentity()
    return replace(emptied(stack), variables=stack.variables, project=owner, expiry=stack.expiry)
