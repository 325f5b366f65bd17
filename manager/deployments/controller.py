"""The deployer: the controller on the leader that carries out the deployments of all stacks.

A deployment's progress is in the store. The deployer's memory holds only timers and recent answers of HTTP
routes.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

from cluster.objects import Cluster, Deployment, DeploymentStep, Node, Service, Task
from cluster.protocol.usage import Probe
from cluster.seams import SECOND, Clock, Random
from cluster.system.wall_clock import is_recent
from manager.controller.base import Controller
from manager.controller.board import DEPLOYER
from manager.controller.plan import Plan
from manager.controller.retries import Write
from manager.deployments.context import Context
from manager.deployments.database_upgrades import awaits_restore
from manager.deployments.decide import Term, abandon, decide
from manager.deployments.ended_releases import WATCHED, trim, watch
from manager.deployments.judging.routes import Traffic
from manager.deployments.judging.stopwatch import Stopwatch
from manager.deployments.releases import history, newest
from manager.deployments.restore_points.taking import awaits_backup, drop_needless_runs, take_backup
from manager.dispatcher.queries.answers import Heard
from manager.orchestrator.updates.request_errors import proxies
from manager.store import Event, Store, View
from manager.store.tables import stack_of

_IN_A_TURN = 16
_COUNT_INTERVAL = 10 * SECOND
"""How often the nodes are asked for HTTP request counts in the first minutes after a release.

Frequent counts let a route with server errors appear in the list of problems soon.
"""

AskRoutes = Callable[[Collection[str], Mapping[str, Probe]], Heard]
"""A function that asks the given nodes for request counts and probes, and returns the answers so far.

`Dispatcher.answers` is the implementation.
"""


class Deployer(Controller):
    """The controller that advances deployments and cleans up old releases.

    It decides for one stack at a time, so the `subject` of its methods is a stack's name.
    """

    name = DEPLOYER
    deletes_by_age = "the releases of removed stacks"
    watches = (Deployment, DeploymentStep, Service, Task, Node, Cluster)
    works_on = (Deployment, DeploymentStep)

    def __init__(
        self,
        store: Store,
        clock: Clock,
        rng: Random,
        generation: Callable[[], int] = lambda: 0,
        ask_routes: AskRoutes = lambda nodes, probes: Heard(),
    ) -> None:
        """`generation` returns a number that rises when the cluster is recovered by force or from backup."""
        super().__init__(store, clock)
        self._rng, self._generation = rng, generation
        self._began = store.view().index
        self._ask_routes = ask_routes
        self._heard = Heard()
        self._questions: list[Traffic] = []

    def subjects(self, view: View) -> set[str]:
        """Return the names of the stacks that have deployments."""
        return {each.stack for each in view.all(Deployment)}

    def touched(self, view: View, event: Event) -> set[str]:
        """Return the names of the stacks that must be reconsidered after a store event.

        For an event about a deployment or a step, the result is that object's stack. For any other event, it
        is all stacks with an active deployment. An event about a service or an ended task adds the stack of
        that service or task, if the stack has releases.
        """
        obj = event.object
        if isinstance(obj, Deployment | DeploymentStep):
            return {obj.stack}
        if not view.count(Deployment):
            return set()
        stacks = {each.stack for each in view.active_deployments()}
        if isinstance(obj, Service) or (isinstance(obj, Task) and obj.status.state.terminal):
            stacks.update(each.stack for each in view.deployments_of(stack_of(obj))[:1])
        return stacks

    def size(self, view: View, subject: str) -> int:
        """Return the number of steps in the stack's newest deployment, to estimate a decision's cost."""
        last = newest(view, subject)
        return len(view.steps_of(last.id)) if last else 0

    async def reconcile(self) -> int | None:
        """Make the pending decisions, and ask the proxy nodes for the HTTP probes that those decisions need.

        The decisions use the probe results that have arrived so far. The new results are read by a later
        call.
        """
        self._heard = self._ask_routes((), {})
        until = await super().reconcile()
        if self._questions:
            probes = {id: probe for traffic in self._questions for id, probe in traffic.probes.items()}
            self._questions.clear()
            self._ask_routes(proxies(self.store.view()), probes)
        return until

    async def write(self, writes: Sequence[Write]) -> None:
        """Commit the writes in small batches, each under the lock that API requests also take.

        The lock keeps the deployer and an API request from both taking the same name or the same share of a
        quota.
        """
        for first in range(0, len(writes), _IN_A_TURN):
            async with self.store.claims:
                await super().write(writes[first : first + _IN_A_TURN])

    def decide(self, view: View, subject: str) -> Plan:
        """Return the next writes for the stack `subject`.

        They advance its active deployment. If it has none, they update the status of its last release, for
        example after crashes, and delete old releases.
        """
        releases, now = history(view, subject), self.now(subject)
        stopwatches: dict[str, tuple[str, Stopwatch]] = self.board.carried[self.name]
        id, stopwatch = stopwatches.pop(subject, ("", None))
        if not releases:
            return Plan()
        predates_recovery = releases[0].generation < self._generation()
        if releases[0].status.active and predates_recovery:
            return abandon(Context(releases[0], now, self._rng))
        traffic = Traffic(self._heard, self.clock.now())
        if (cancellation := drop_needless_runs(view, releases[0])).steps:
            return cancellation
        if awaits_backup(view, releases[0], now):  # without a stopwatch, all timeouts restart afterwards
            return take_backup(view, Context(releases[0], now, self._rng))
        if awaits_restore(view, releases[0]):  # the stopwatch is dropped here too
            return Plan()
        if releases[0].status.active:
            if stopwatch is None or id != releases[0].id:
                stopwatch = Stopwatch(self.clock, self.board.downtime.time)
            stopwatches[subject] = releases[0].id, stopwatch
            plan = decide(view, Context(releases[0], now, self._rng), Term(stopwatch, self._began, traffic))
        else:
            plan = watch(view, releases[0], now, may_resume=not predates_recovery)
            plan.merge(trim(view, releases, now, self.age_guard))
            if releases[0].routes and is_recent(releases[0].ended_at, now, WATCHED):
                traffic.next_look = _COUNT_INTERVAL
        if traffic.next_look:
            plan.wake(now + traffic.next_look, traffic.next_look)
            self._questions.append(traffic)
        return plan
