"""The leader forgets the stacks of which nothing remains."""

from dataclasses import dataclass

from cluster.objects import (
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
from cluster.seams import SECOND, Clock
from manager.controller.base import Controller
from manager.controller.plan import Change, Plan
from manager.removals.lifetime import (
    Presence,
    Survey,
    is_active,
    owner_of,
    remembered,
    stacks_with_volumes_on,
)
from manager.stacks.records import read_stack, write_stack
from manager.store import Event, Store, Transaction, View

PAUSE = 10 * SECOND
"""A stack is remembered so long after its last service, as `docker stack deploy --prune` removes services
before it creates their successors."""


@dataclass(frozen=True)
class _Forget(Change):
    """This change drops what is no longer true of a stack. It holds no `Stack`, as changes are logged."""

    name: str
    version: int
    presence: Presence

    def overtaken(self, tx: Transaction) -> bool:
        """Return whether the stack was written or deployed since the decision."""
        return read_stack(tx, self.name).version != self.version or is_active(tx, self.name)

    def apply(self, tx: Transaction) -> None:
        """Write the change."""
        write_stack(tx, remembered(tx, read_stack(tx, self.name), self.presence))


class StackController(Controller):
    """This controller decides about one stack at a time."""

    name = "stacks"
    watches = (
        *(Stack, StackRemoval, Deployment),
        *(Service, Network, Secret, Config, Volume, ReplicatedVolume, DataClaim, Node),
    )

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._survey: Survey | None = None
        self._paused_until: dict[str, int] = {}
        """These stacks have just lost their last service. The times are monotonic."""

    def subjects(self, view: View) -> set[str]:
        """Return the stored stacks."""
        return set(view.by_id(Stack))

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the stacks without services of which something has changed."""
        old, new = event.old, event.new
        if isinstance(new, Service) and (not isinstance(old, Service) or old.spec.labels == new.spec.labels):
            return set()  # no stack has lost a service
        if isinstance(old, Node):
            if not isinstance(new, Node):
                return stacks_with_volumes_on(old)
            same = old.description == new.description
            return set() if same else stacks_with_volumes_on(old) ^ stacks_with_volumes_on(new)
        if not (name := owner_of(old or event.object)):
            return set()
        is_dormant = view.get(Stack, name) is not None and not view.has_in_stack(Service, name)
        return {name} if is_dormant else set()

    def note(self, event: Event) -> None:
        """Queue the stacks that an event concerns. Signs of a whole stack's removal end its pause."""
        names, deleted = self.wanted(event), event.old if event.new is None else None
        for name in names:
            if isinstance(deleted, Service):
                self._paused_until[name] = self.clock.monotonic() + PAUSE
            elif isinstance(deleted, Network) or isinstance(event.new, StackRemoval):
                self._paused_until.pop(name, None)
        self.queue(names)

    def size(self, view: View, subject: str) -> int:
        """Return how many objects a survey may look at."""
        return 0 if view.has_in_stack(Service, subject) else view.effort

    async def reconcile(self) -> int | None:
        """Let the decisions about one view share a survey, and keep no old view in memory."""
        try:
            return await super().reconcile()
        finally:
            self._survey = None

    def decide(self, view: View, subject: str) -> Plan:
        """Forget what is no longer true of a stack."""
        plan, now, monotonic = Plan(), self.now(subject), self.clock.monotonic()
        paused_until = self._paused_until.pop(subject, monotonic)
        if (stack := view.get(Stack, subject)) is None:
            return plan
        self._survey = self._survey or Survey(view)
        presence = self._survey.presence(subject)
        if remembered(view, stack, presence) == stack:
            return plan
        if monotonic < paused_until or self.board.leases.is_held(subject, monotonic):
            self._paused_until[subject] = paused_until
            plan.wake(now + PAUSE, PAUSE)
        else:
            plan.do(_Forget(subject, stack.version, presence))
        return plan
