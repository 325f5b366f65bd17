"""Bugs to plant, each by changing the real code at one place: the proof that the simulator would see them."""

from collections import Counter
from typing import Any

import manager.audit.records
import manager.core
import manager.csi.decide
import manager.deployments.kinds.services
import manager.deployments.service_drafts
import manager.dispatcher.assignments
import manager.dispatcher.term
import manager.orchestrator.jobs.cron
import manager.orchestrator.jobs.replicated_job
import manager.orchestrator.node_down
import manager.orchestrator.plan
import manager.orchestrator.start_order
import manager.replicated_volumes.controller
import manager.replicated_volumes.decide
import manager.replicated_volumes.failover
import manager.replicated_volumes.operations
import manager.replicated_volumes.states
import manager.rpc.storage.live_migration
import manager.scheduler.scheduler
import manager.store.events
import manager.store.transaction
import tests.simulator.checks
import tests.simulator.disk
import tests.simulator.folders
import tests.simulator.runtime
import worker.agent.agent
import worker.replicated_volumes.local
import worker.replicated_volumes.receiver
from cluster.extensions.container import ContainerOptions
from cluster.objects import ReplicatedVolume, Task
from cluster.seams import SECOND
from cluster.states import TaskState
from manager.api.access import Managers
from manager.dispatcher.activation import ServiceActivity
from manager.dispatcher.withdrawals import Withdrawals
from manager.failover.awaited import Waiting
from manager.orchestrator.updates import request_errors
from manager.replicated_volumes.states import Phase
from tests.simulator.faults import OUTAGE
from tests.simulator.operator import Operator
from tests.simulator.planting import Plant, rewritten
from tests.simulator.recovery.planted import RECOVERY_PLANTS
from worker.agent.driver import TaskDriver
from worker.replicated_volumes.freezer import Freezer
from worker.replicated_volumes.leases import VolumeLeases
from worker.replicated_volumes.writers import Writers


def _sync_nothing(file: Any) -> None:
    file._disk.touch("sync", file._path)


def _publish_most(watch: Any, events: Any, kinds: Any) -> None:
    watch.seen = getattr(watch, "seen", 0) + 1
    if watch.seen % 20:
        _publish(watch, events, kinds)


_publish = manager.store.events.Watch.publish
_begin = Withdrawals.begin
_holding = Freezer.holding
_transaction = manager.store.transaction


CRASHES = frozenset(("power", "power_of_all", "crash_at_write", "kill", "partition"))
OUTAGES, FOLLOWING = frozenset([OUTAGE]), frozenset(["following"])

PLANTS: dict[str, Plant] = {
    "fsync removed": Plant(lambda: [(tests.simulator.disk._File, "sync", _sync_nothing)], CRASHES, 60.0),
    "version check skipped": Plant(
        lambda: [
            rewritten(_transaction._Applying, "apply", "elif stored.version != change.base:", "elif False:"),
            rewritten(_transaction.Transaction, "_checked", "if stored.version != obj.version:", "if False:"),
        ],
        frozenset(("delay", "slow", "pause")),
        40.0,
        haste=8.0,
        first=4,
    ),
    "withdrawal skipped": Plant(lambda: [(Withdrawals, "begin", lambda self, task, now: None)], first=3),
    "a new leader skips withdrawals": Plant(
        lambda: [(Withdrawals, "inherit", _inherit_nothing), (Withdrawals, "begin", _begin_unless_new)],
        frozenset(["kill"]),
        30.0,
        haste=4.0,
    ),
    "admission skipped": Plant(
        lambda: [(manager.dispatcher.term, "awaits", lambda task, update: False)], first=3
    ),
    "reads not confirmed": Plant(lambda: [(manager.core.Core, "_confirmed", _unconfirmed)], first=2),
    "secrets to everyone": Plant(
        lambda: [
            rewritten(
                manager.dispatcher.assignments.AssignmentTracker,
                "next",
                "[secret for id in sorted(used.secrets) if (secret := view.get(Secret, id))]",
                "list(view.all(Secret))",
            )
        ]
    ),
    "a watch loses events": Plant(lambda: [(manager.store.events.Watch, "publish", _publish_most)]),
    "addresses freed early": Plant(
        lambda: [
            (manager.orchestrator.node_down, "HELD", 0),
            rewritten(Operator, "_change", "choice = self.rng.random()", "choice = 1.0"),  # nodes are removed
            rewritten(
                Operator, "work", "self.pace and self.world.loop.now >= due", "self.rng.random() < 0.4"
            ),
        ],
        busy=30.0,
        first=3,
    ),
    "work is done again": Plant(
        lambda: [
            (manager.orchestrator.jobs.replicated_job, "completed", lambda slot: False),
            (manager.orchestrator.plan.Create, "overtaken", lambda self, tx: False),
        ],
        parts=frozenset(["jobs"]),
        first=2,
    ),
    "updates are not remembered": Plant(
        lambda: [rewritten(manager.audit.records, "_record", "and not differences", "")],
        parts=frozenset(["traveller"]),
    ),
    "services are not rolled back": Plant(
        lambda: [
            rewritten(manager.deployments.kinds.services, "needs_undo", "step.one_way or", "step.since or")
        ],
        parts=frozenset(["deployments"]),
    ),
    "a migration runs again": Plant(
        lambda: [
            rewritten(manager.deployments.service_drafts, "_restarted", "if again else", "if True else")
        ],
        parts=frozenset(["deployments"]),
        first=2,
    ),
    "start order ignored": Plant(
        lambda: [(manager.orchestrator.start_order, "waits_for", lambda view, service: iter(()))],
        parts=frozenset(["stacks"]),
    ),
    "a time of a schedule runs again": Plant(
        lambda: [rewritten(manager.orchestrator.jobs.cron, "decide", "max(last, service.updated_at)", "0")],
        busy=60.0,
        parts=frozenset(["periodic"]),
    ),
    "times of a schedule are lost": Plant(
        lambda: [
            rewritten(manager.orchestrator.jobs.cron, "decide", "plan.wake(following, following - now)", "")
        ],
        busy=20.0,
        parts=frozenset(["periodic"]),
    ),
    "priorities ignored": Plant(
        lambda: [(manager.scheduler.scheduler, "victims", lambda table, group: [])],
        busy=40.0,
        parts=frozenset(["priorities"]),
    ),
    "waiting clients get no task": Plant(
        lambda: [(ServiceActivity, "note", lambda visits, services: None)],
        busy=40.0,
        parts=frozenset(["load"]),
        first=3,
    ),
    "old requests count": Plant(
        lambda: [rewritten(request_errors, "on_trial", "new.failed - old.failed", "new.failed")],
        parts=frozenset(["http"]),
    ),
    "keys go to every node": Plant(
        lambda: [(manager.dispatcher.assignments, "_keys_for", lambda node, index: index.http_keys)],
        parts=frozenset(["http"]),
    ),
    "devices ignored": Plant(
        lambda: [(ContainerOptions, "lacking", lambda options, offered: [])], parts=frozenset(["devices"])
    ),
    "a volume is taken from a task that stops": Plant(
        lambda: [(manager.csi.decide, "using", _wanted_only)], parts=frozenset(["csi"])
    ),
    "the last changes are not copied": Plant(
        lambda: [
            rewritten(
                manager.replicated_volumes.decide, "take", " and copied == volume.generation", " or True"
            )
        ],
        parts=FOLLOWING,
    ),
    "a task starts amid a copy": Plant(
        lambda: [
            rewritten(Writers, "check", "if started_at != before or (runs and not ran):", "if False:"),
            (worker.replicated_volumes.local, "Counter", _Uncounted),
        ],
        parts=FOLLOWING,
    ),
    "the first copy lets a task go on": Plant(
        lambda: [
            (Freezer, "holding", _holding_alone),
            (tests.simulator.runtime, "frozen", lambda group: True),
            (tests.simulator.folders, "lacking", lambda: "no node has disk images"),
            (tests.simulator.folders, "has_reflinks", lambda folder: False),
        ],
        parts=FOLLOWING,
        first=4,
    ),
    "the watchdog never kills": Plant(
        lambda: [rewritten(VolumeLeases, "cover", "lease is None or lease.until is None", "True")],
        OUTAGES,
        50.0,
        parts=FOLLOWING,
        first=4,
    ),
    "a copy takes over without its node's release": Plant(
        lambda: [
            rewritten(manager.replicated_volumes.states, "role", "not promises or", "True or"),
            (tests.simulator.checks, "illegal", lambda old, new: ""),  # so that two writers are seen
        ],
        OUTAGES,
        60.0,
        parts=FOLLOWING,
        first=5,
    ),
    "a copy takes over before the delay is over": Plant(
        lambda: [
            (manager.replicated_volumes.controller, "phase", lambda volume: Phase.OVERDUE),
            (manager.replicated_volumes.failover, "fenced", lambda nodes, volume, copy: bool(volume.lost_at)),
        ],
        OUTAGES,
        50.0,
        parts=FOLLOWING,
    ),
    "a new owner is still listed as a copy": Plant(
        lambda: [rewritten(ReplicatedVolume, "owned_by", "self.without(node_id)", "self")], parts=FOLLOWING
    ),
    "promises extend no lease": Plant(
        lambda: [rewritten(VolumeLeases, "_extend", "self._leases.get(name) is lease", "False")],
        OUTAGES,
        40.0,
        parts=FOLLOWING,
        first=5,
    ),
    "overtaken data is not set aside": Plant(
        lambda: [(worker.replicated_volumes.receiver, "replaceable", lambda state, verdict: True)],
        OUTAGES,
        50.0,
        parts=FOLLOWING,
        first=3,
    ),
    "set-aside data is not listed": Plant(
        lambda: [rewritten(manager.replicated_volumes.operations, "_with_set_aside", "tuple(listed)", "()")],
        OUTAGES,
        50.0,
        parts=FOLLOWING,
        first=3,
    ),
    "a task with a local volume is not waited for": Plant(
        lambda: [(Waiting, "delay", lambda waiting, node_id: 0)],
        frozenset(("partition", "power")),
        40.0,
        parts=frozenset(["local"]),
    ),
    "a task that has moved goes on": Plant(
        lambda: [
            rewritten(manager.rpc.storage.live_migration, "standing", "stays=over and not ran", "stays=True")
        ],
        parts=frozenset(["moves"]),
    ),
    "commands after the start are not waited for": Plant(
        lambda: [
            rewritten(
                TaskDriver,
                "_start",
                "await self._unless_stopped(self._executor.healthy(adopted or self.task, self._blocked))",
                "True",
            )
        ],
        parts=frozenset(["hooks"]),
    ),
    "forgotten containers stay": Plant(
        lambda: [(worker.agent.agent.Agent, "_begin_forgotten", lambda agent: None)],
        frozenset(("power",)),
        80.0,
    ),
    **RECOVERY_PLANTS,
}


class _Uncounted(Counter[str]):
    def update(self, *_: Any) -> None:
        pass


def _inherit_nothing(withdrawals: Any, view: Any, index: Any, now: int) -> None:
    withdrawals.elected = now


def _begin_unless_new(withdrawals: Any, task: Task, now: int) -> None:
    if now > withdrawals.elected + 10 * SECOND:
        _begin(withdrawals, task, now)


def _holding_alone(still: Freezer, groups: Any, seconds: float | None = None) -> Any:
    return _holding(Freezer(still._watchdog, still._clock), groups, seconds)


def _wanted_only(task: Task) -> bool:
    return task.status.state >= TaskState.ASSIGNED and not task.desired_state.stops


async def _unconfirmed(core: Any) -> Any:
    return Managers(core.known_leader(), frozenset(core.members()), frozenset(core.members()), known=True)
