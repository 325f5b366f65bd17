"""One run: a cluster forms, clients work while things go wrong; then all heals, and it must converge."""

import asyncio
import time
from random import Random

from cluster.seams import SECOND
from tests.simulator import deployments
from tests.simulator.convergence import delayed, lacking, paused, steady
from tests.simulator.dependents import StackClient
from tests.simulator.devices import DeviceUser
from tests.simulator.door import SiteOwner, renewing
from tests.simulator.faults import ROLE_CHANGES, Faults
from tests.simulator.following import Writer, copying
from tests.simulator.history import Traveller, forgotten
from tests.simulator.jobs import JobClient
from tests.simulator.load import LoadClient
from tests.simulator.local_volumes import LocalWriter
from tests.simulator.moves import Mover
from tests.simulator.operator import OFTEN, Operator
from tests.simulator.outages import Outages
from tests.simulator.parts import RECOVERY, parts_of
from tests.simulator.periodic import PeriodicClient, scheduled
from tests.simulator.priorities import PriorityClient
from tests.simulator.recovery import scenario as recovery
from tests.simulator.result import Result, result_of
from tests.simulator.storage import DiskUser
from tests.simulator.sync_volumes import SyncWriter
from tests.simulator.workload import Client
from tests.simulator.world import Violation, World

CONVERGES_WITHIN = 150.0
"""Virtual seconds after the last fault in which the cluster must be as its specs say."""
STEADY_FOR = 14
"""Looks in a row, each half a second after the other: longer than a silent node is still called ready."""
RESTS_FOR = 60.0
WORKS_FOR, WORKS_AT = 20.0, 0.15


def simulate(
    seed: int,
    *,
    kinds: frozenset[str] | None = None,
    verbose: bool = False,
    busy_for: float | None = None,
    haste: float = 1.0,
    parts: frozenset[str] | None = None,
) -> Result:
    """Run a seed. kinds: only these faults. parts: these clients, whatever the seed says."""
    if parts == {RECOVERY}:
        return recovery.simulate(seed, kinds, verbose=verbose)
    begun = time.process_time()
    plan = Random(f"{seed} plan")
    managers = plan.choice((3, 3, 3, 3, 3, 3, 5, 1))
    parts = parts_of(seed) if parts is None else parts
    world = World(seed, parts, managers=managers, workers=plan.randrange(1, 4), verbose=verbose)
    busy = busy_for if busy_for is not None else plan.choice((20.0, 40.0, 80.0))
    busy = max(busy, deployments.BUSY) if deployments.PART in parts else busy
    calm = plan.random() < 0.1
    faults = Faults(world, frozenset() if calm else kinds)
    outages = Outages(world, frozenset() if calm else kinds)
    faults.pace = plan.choice((5.0, 10.0, 20.0)) / busy
    world.pace = haste * plan.choice((4.0, 10.0)) / busy
    changes = plan.random() < 0.4
    clients = plan.randrange(1, 3)

    async def main() -> None:
        await world.form()
        workers = [
            *(Client(world, number) for number in range(1, clients + 1)),
            JobClient(world),
            LoadClient(world),
            StackClient(world),
            Traveller(world),
            PeriodicClient(world),
            PriorityClient(world),
            *(client(world) for client in (DeviceUser, DiskUser, Writer, LocalWriter, SiteOwner, Mover)),
        ]
        workers += [SyncWriter(world)] if SyncWriter.part in parts else []
        workers += [deployments.ReleaseClient(world)] if deployments.PART in parts else []
        operator = Operator(world, changes=changes)
        if kinds and ROLE_CHANGES in kinds:
            operator.pace, operator.amid = OFTEN, faults.cut_amid
        await workers[0].process.start(workers[0].make_network("net"))
        working = workers[clients:] if parts == {deployments.PART} else workers  # to keep these seeds cheap
        tasks = [client.process.start(client.work(), client.name) for client in working]
        tasks.append(operator.client.process.start(operator.work(), "operator"))
        process = world.process("faults")
        trouble = process.start(faults.work(), "faults")
        away = process.start(outages.work(), "outages")
        await asyncio.sleep(busy)
        world.healing = True
        operator.resting = True
        trouble.cancel()
        away.cancel()
        faults.heal()
        outages.heal()
        for node in world.nodes:
            node.disk.on_operation = lambda operation, path, process: None
            node.disk.sync_fails = 0
            node.boot()
        world.story.note("-", "everything heals")
        for task in tasks[:-1]:
            task.cancel()
        await workers[0].process.start(workers[0].activate(), "activate")
        await _converge(world)
        await _rest(world)
        # Now that nothing goes wrong, the promises about what Shoal does by itself hold strictly.
        again = [client.process.start(client.work(), client.name) for client in working]
        world.pace = WORKS_AT
        await asyncio.sleep(WORKS_FOR)
        for task in again:
            task.cancel()
        await workers[0].process.start(workers[0].activate(), "activate")
        await _converge(world)
        if wrong := forgotten(world):
            raise Violation(wrong)

    return result_of(world, main(), begun)


async def _rest(world: World) -> None:
    """A cluster that has converged and is left alone elects nobody, writes nothing, and stays as it is."""
    before = world.checks.last_index, len(world.checks.leaders)
    view = world.checks.newest()
    periodic = view is not None and scheduled(view)
    quiet = steady(world) and not paused(world) and not delayed(world) and not periodic
    quiet = quiet and view is not None and not copying(view) and not renewing(view)
    sessions = world.checks.sessions
    await asyncio.sleep(RESTS_FOR)
    if (opened := world.checks.sessions - sessions) > 2 * len(world.nodes):
        raise Violation(f"at rest the nodes opened {opened} sessions")
    if quiet and (world.checks.last_index, len(world.checks.leaders)) != before:
        raise Violation(
            f"at rest the log grew from {before[0]} to {world.checks.last_index}, or leaders changed"
        )
    why = lacking(world)
    for _ in range(0 if quiet else 10):  # a run or a copy may begin at this very moment
        if why:
            await asyncio.sleep(0.5)
            why = lacking(world)
    if why and steady(world):
        raise Violation(f"converged, and not any more: {why}")


async def _converge(world: World) -> None:
    if deployments.PART in world.parts:
        await world.until(
            lambda: not deployments.unended(world.checks.newest()),
            deployments.ENDS_WITHIN,
            "the deployment's end",
        )
    deadline = world.loop.now + int(CONVERGES_WITHIN * SECOND)
    good, last = 0, ""
    while good < (STEADY_FOR if steady(world) else 2):
        why = lacking(world)
        good = 0 if why else good + 1
        last = why or last
        if world.loop.now > deadline:
            raise Violation(f"not converged {CONVERGES_WITHIN:g} s after the last fault: {last}")
        await asyncio.sleep(0.5)
