"""Takes a restore's steps in the order that the leader gives, and waits for the result of the final check."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.engine_json import Json
from cluster.errors import Conflict, ShoalError, Unavailable
from cluster.objects.restore import Earlier, Restore, RestoreStep
from cluster.values.task_output import quote_of, with_quote
from manager.restores.final_check import Ending, Result
from manager.restores.planning.dump_steps import NotLoaded
from manager.restores.progress import Attempt, Order, Phase, Request
from shoal.backup.node import Manager
from shoal.backup.restoring.nodes import unused_copies, warnings
from shoal.backup.restoring.present_nodes import ready_by_name

PAUSE_SECONDS = 0.5
PRIVATE = "/shoal/backup/restore"
RECORD = f"{PRIVATE}/record"
_ATTEMPTS = 120
"""The most attempts for a request while the cluster has no leader."""


class Replaced(NamedTuple):
    """The result of a step that has replaced a volume.

    `earlier` says whether the volume had data before. `node_id` is the node to which a local volume was
    restored. It is "" for a replicated volume, and for a step that puts old data back.
    """

    node_id: str
    earlier: Earlier


Take = Callable[[RestoreStep, Json | None], Awaitable[Replaced | str]]
"""A function that takes a step, given the step's target node or None.

It returns a `Replaced`, or just the id of the node that was written to ("" if none).
"""


class AbsentNode(ShoalError):
    """A step needs a node that is down or has not joined the cluster."""


async def read_restore(proxy: Manager) -> Restore | None:
    """Fetch the record of the unfinished restore, or return None if no restore is unfinished."""
    record = await proxy.call("GET", RECORD)
    return None if record is None else msgspec.convert(record, Restore)


async def write_restore(proxy: Manager, expected: str, restore: Restore | None) -> list[str]:
    """Save `restore` in the managers' state as the unfinished restore. With None, delete the saved restore.

    Return the names of the services that must stop for the restore, but still run.

    This is a compare-and-swap: the managers refuse the write unless `expected` is the `run` id of the restore
    that they currently store, or "" if they store none.
    """
    change = {"expected": expected, "restore": msgspec.to_builtins(restore)}
    return list(await proxy.call("POST", RECORD, change))


async def ready_nodes(proxy: Manager, by_id: Collection[str] = ()) -> dict[str, Json]:
    """Return the nodes that are up, by hostname.

    A node whose hostname is ambiguous, or that is in `by_id`, is listed by id.
    """
    return ready_by_name(await proxy.call("GET", "/nodes"), by_id)


class Run:
    """Asks the leader for a restore's next step and takes it, until no step can be taken.

    Its methods raise ShoalError.
    """

    def __init__(
        self,
        proxy: Manager,
        restore: Restore,
        take: Take,
        report: Callable[[str], None],
        former: Mapping[str, str] = {},
    ) -> None:
        """`take` executes one step. `former` is {node id: hostname} for nodes in the backup.

        `former` is used only in a restore of the whole cluster. A new machine that joins with one of these
        hostnames takes the place of the former node.
        """
        self._former = former
        self._proxy = proxy
        self.restore = restore
        self._take = take
        self._report = report
        self.phase = Phase.STOPPING
        self.absent: set[str] = set()
        """The names of the unavailable nodes that remaining steps wait for."""
        self.seen: list[str] = []
        """The ids of the nodes that were up when the leader last answered."""
        self.errors: list[str] = []
        self._request = Request(run=restore.run, namesakes=dict(former))

    async def run(self, expected: str) -> None:
        """Call `take_steps`, and then end the restore if no step is left."""
        await self.take_steps(expected)
        if self.phase is Phase.WRITTEN:
            await self.end(Ending(run=self.restore.run))

    async def take_steps(self, expected: str) -> None:
        """Save the restore in the managers' state, and execute its steps until none can be executed.

        `expected` must be the `run` id of the restore that the managers currently store, or "" if they store
        none. Afterwards, `phase` is:

        - WRITTEN if all steps are done;
        - STALLED if the remaining steps have failed or need an absent node;
        - INTERRUPTED if the leader changed during a step.
        """
        steps = tuple(step if step.done else replace(step, failed=False) for step in self.restore.steps)
        await write_restore(self._proxy, expected, replace(self.restore, steps=steps, waits=""))
        has_told = False
        while True:
            order = await self._next_order()
            self.restore, self.phase = order.restore, order.phase
            if order.phase is Phase.WRITING:
                await self._attempt(order)
            elif order.phase in (Phase.STOPPING, Phase.RECONNECTING, Phase.WAITING):
                if order.stopping and not has_told:
                    self._report(f"stopping {', '.join(order.stopping)}")
                    has_told = True
                await asyncio.sleep(PAUSE_SECONDS)
            else:
                self.absent, self.seen = set(order.absent), list(order.seen)
                return

    async def end(self, ending: Ending) -> bool:
        """Tell the leader that all steps are done, and return whether the leader will run a final check.

        The final check waits for the restored services to become ready. An upgrade of a database has none,
        as its release judges it.
        """
        return bool(await self._ask("POST", "end", ending))

    async def result(self) -> Result:
        """Wait for the final check to end, reporting its progress meanwhile, and return its result."""
        told: set[str] = set()
        while (
            result := msgspec.convert(await self._ask("GET", f"results/{self.restore.run}"), Result)
        ).active:
            for line in (each for each in result.activities if each not in told):
                self._report(line)
                told.add(line)
            await asyncio.sleep(PAUSE_SECONDS / 2)
        return result

    @property
    def steps(self) -> tuple[RestoreStep, ...]:
        """Return the restore's steps with their current status."""
        return self.restore.steps

    async def warnings(self) -> list[str]:
        """Return warnings about services that can't or won't use the local volumes restored so far."""
        nodes, services = await self._proxy.call("GET", "/nodes"), await self._proxy.call("GET", "/services")
        return [*warnings(self.restore.steps, nodes, services), *unused_copies(self.restore)]

    @property
    def awaited_namesakes(self) -> dict[str, str]:
        """Return {node id: hostname} for the missing nodes that a restore of the cluster is waiting for.

        Only nodes that the steps name by id, as when several nodes shared a hostname, are included. A new
        machine must join with the returned hostname to take such a node's place.
        """
        return {id: hostname for id, hostname in self._former.items() if id in self.absent}

    async def _next_order(self) -> Order:
        request, self._request = self._request, replace(self._request, attempt=None)
        return msgspec.convert(await self._ask("POST", "advance", request), Order)

    async def _attempt(self, order: Order) -> None:
        step, request = order.restore.steps[order.index], self._request
        attempt = Attempt(index=order.index, step=step, leader=order.leader)
        try:
            if order.refusal:
                raise Conflict(order.refusal)
            node = await self._proxy.call("GET", f"/nodes/{order.node_id}") if order.node_id else None
            taken = await self._take(step, node)
            node_id, earlier = (taken, Earlier.UNKNOWN) if isinstance(taken, str) else taken
            attempt = replace(attempt, done=True, node_id=node_id, earlier=earlier)
        except NotLoaded as reason:
            self._report(f"the dump of {step.name} was not loaded: {reason}")
            attempt = replace(attempt, done=True, failed=True)
        except (ShoalError, OSError) as error:
            if isinstance(error, AbsentNode) and not order.node_id:
                self._request = replace(request, local=request.local | {order.index})
                return
            text = f"{step.kind} {step.name}: {error}"
            self.errors.append(with_quote(text, quote_of(error)))  # a quote may hold a password
            attempt, request = replace(attempt, failed=True), replace(request, errors=(*request.errors, text))
        self._request = replace(request, attempt=attempt)

    async def _ask(self, method: str, path: str, body: msgspec.Struct | None = None) -> Any:
        """Send the leader a request, and try up to `_ATTEMPTS` times while no leader is available.

        The request must be safe to repeat.
        """
        for attempts_left in reversed(range(_ATTEMPTS)):
            try:
                return await self._proxy.call(method, f"{PRIVATE}/{path}", msgspec.to_builtins(body))
            except ShoalError as error:
                if error.status != Unavailable.status or not attempts_left:
                    raise
            await asyncio.sleep(PAUSE_SECONDS)
