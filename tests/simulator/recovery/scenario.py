"""One run: events hit a database in the seed's order, and the operator follows the advice after each."""

import asyncio
import re
import shutil
import time
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from cluster.errors import ShoalError
from cluster.objects import DataMove, Deployment, Node, Service, Task
from cluster.objects.deployment import DeploymentStatus
from cluster.seams import SECOND
from cluster.values.stack_label import STACK as STACK_LABEL
from cluster.volumes.catalog import Standing
from cluster.volumes.empty_volumes import FLAG
from tests.simulator.operator import Operator
from tests.simulator.recovery.ledger import latest, rows_in
from tests.simulator.recovery.node import DataNode, RemovedDisk
from tests.simulator.recovery.terminal import SERVICE, STACK, Terminal
from tests.simulator.recovery.world import RecoveryWorld
from tests.simulator.result import Result, result_of
from tests.simulator.world import Violation
from tests.support.advice import advised_commands
from worker.volumes.inventory import VOLUMES_INTERVAL_SECONDS

EVENTS = (
    *("backup", "restore_volume", "restore_state", "drain", "rejoin", "reinstall", "lose_host"),
    *("blank_disk", "unmounted_disk", "old_disk", "prune", "rollback", "rename", "forget_rename"),
)
"""Each is a method of `Life`. A run has all of them, and those in `AGAIN` twice."""
AGAIN = ("restore_state", "drain")
STARTS_WITHIN_SECONDS = 90
ASKS_AFTER_SECONDS = 12
"""If the data is gone, the operator asks for advice so soon."""
_ONLY_SHOWING = ("shoal service logs", "shoal volume ls")
_BRING_BACK = re.compile(r"[Bb]ring node (\w+) back")
_MOUNT = re.compile(r"[Mm]ount (?:its|the) (?:\w+ )?disk")


def simulate(seed: int, kinds: frozenset[str] | None = None, *, verbose: bool = False) -> Result:
    """Run a seed, with only these `kinds` of events."""
    events = [each for each in (*EVENTS, *AGAIN) if kinds is None or each in kinds]
    begun = time.process_time()
    with TemporaryDirectory(prefix="shoal-simulator-") as root:
        world = RecoveryWorld(seed, Path(root), verbose=verbose)
        return result_of(world, Life(world).run(events), begun)


class Life:
    """The database serves before each event, and must do so again after it."""

    def __init__(self, world: RecoveryWorld) -> None:
        self._world, self._call = world, world.daemon.proxy.call
        self._rng = Random(f"{world.seed} recovery")
        self._operator, self._terminal = Operator(world, changes=False), Terminal(world)
        self._type = self._terminal.type
        self._removed_disks: list[RemovedDisk] = []
        self._releases = 0

    async def run(self, events: list[str]) -> None:
        world = self._world
        await world.form()
        await self._deploy(f"{STACK}_data")
        await self.backup()
        self._rng.shuffle(events)
        for event in events:
            world.fault(event)
            try:
                await getattr(self, event)()
                await self._recover()
            except ShoalError as error:
                raise Violation(f"at {event}, a command fails: {error}") from error
            await self._check_listing()

    @property
    def _volume(self) -> str:
        return self._world.view.by_name(Service, SERVICE).spec.task_template.mounts[0].source

    # --- backups ------------------------------------------------------------------------------------------

    async def backup(self) -> None:
        manifest = await self._world.daemon.back_up()
        if (self._volume, self._world.server().name) not in {
            (part.name, part.node) for part in manifest.volumes
        }:
            raise Violation(f"the backup lacks the live volume: {manifest.failed} {manifest.left_out}")

    async def restore_volume(self) -> None:
        await self._type(f"shoal restore volume {self._volume}")

    async def restore_state(self) -> None:
        """Follow "All managers are gone" of disasters.md, with workers that still run."""
        present = self._volume
        world = self._world
        world.manager.lose_power()
        await asyncio.sleep(self._rng.uniform(1, 10))
        world.restore_manager()
        late = self._rng.choice(world.workers)
        late.agent.stop()  # so the managers may hear of a stale copy well before the newest
        world.later(self._rng.choice((0, 10, 40)) * SECOND, late.agent.resume)
        world.manager.boot()
        await world.until(
            lambda: world.view and world.is_up(world.manager.node_id), 60, "the manager's start"
        )
        for node in world.workers:
            if world.view.get(Node, node.node_id) is None:  # it has joined since the backup
                await self._leave(node)
                await self._operator.join(node, "worker")
        await self._await_nodes()
        await self._maybe_prune()
        if self._volume != present:
            await self._choose_volume(present)
        await self._recover()
        await self._remove_former_nodes()

    async def forget_rename(self) -> None:
        """The managers are restored from a backup in which the volume has its former name."""
        await self.backup()
        await self._deploy(f"{STACK}_later")
        if self._rng.random() < 0.3:
            await self.drain()
        await self.restore_state()
        await self.backup()  # later events restore the volume under its present name

    async def _choose_volume(self, present: str) -> None:
        """The restored service must wait until the operator takes one of the two advised ways."""
        await asyncio.sleep(STARTS_WITHIN_SECONDS / 3)
        await self._check_listing()
        advice = await self._explain()
        if present not in advice or self._volume not in advice:
            raise Violation(f"the advice does not name both {self._volume} and {present}: {advice}")
        way = self._rng.choice(self._ways_out(advice))
        if way == "shoal deploy":
            await self._deploy(present, may_be_refused=False)
        else:
            older = latest(rows_in(node.folder(self._volume)) for node in self._world.nodes)
            await self._type(way)
            self._world.ledger.chosen = {older}

    # --- nodes --------------------------------------------------------------------------------------------

    async def drain(self) -> None:
        world, source = self._world, self._world.server()
        await self._type(f"shoal node update --availability drain {source.node_id}")
        await asyncio.sleep(self._rng.uniform(0, 5))
        victim = self._rng.choice(world.nodes)
        match self._rng.choice(("nothing", "kill", "reboot")):
            case "kill":
                victim.end_manager("kill -9")
                victim.end_agent("kill -9")
            case "reboot":
                victim.lose_power()
                await self._boot(victim)
        await world.until(lambda: world.server() not in (None, source), 200, f"the move from {source.name}")
        await self._recover()
        await self._type(f"shoal node update --availability active {source.node_id}")

    async def rejoin(self) -> None:
        node = self._world.server()
        await self._leave(node)
        if self._rng.random() < 0.5:
            await self._operator.remove(node)
        await self._operator.join(node, "worker")
        await self._await_nodes()
        await self._maybe_prune()
        await self._recover()
        await self._remove_former_nodes()

    async def reinstall(self) -> None:
        """A machine joins under the name and address of the database's, with nothing on its disks."""
        node = self._world.server()
        await self._leave(node)
        shutil.rmtree(node.root)
        await self._operator.remove(node)
        await self._operator.join(node, "worker")
        await self._await_nodes()

    async def lose_host(self) -> None:
        """The machine returns in the end, perhaps with data that was given up meanwhile."""
        world, node = self._world, self._world.server()
        node.lose_power()
        await world.until(lambda: not world.is_up(node.node_id), 60, f"the loss of {node.name}")
        await self._recover()
        await self._boot(node)

    async def _leave(self, node: DataNode) -> None:
        node.wish_to_leave()
        await self._world.until(lambda: not node.agent.alive, 60, f"{node.name} leaves")

    async def _boot(self, node: DataNode) -> None:
        await asyncio.sleep(1)
        node.boot()
        await self._await_nodes()

    async def _await_nodes(self) -> None:
        world = self._world
        await world.until(lambda: all(map(world.is_connected, world.nodes)), 120, "the nodes' return")

    async def _remove_former_nodes(self) -> None:
        for node in list(self._world.view.all(Node)):
            if self._world.node_of(node.id) is None:
                await self._call("DELETE", f"/nodes/{node.id}?force=1")

    # --- disks --------------------------------------------------------------------------------------------

    async def blank_disk(self) -> None:
        await self._lose_disk(replaced=True)

    async def unmounted_disk(self) -> None:
        await self._lose_disk(replaced=False)

    async def old_disk(self) -> None:
        """A disk is replaced, and the volume restored. Later the machine boots with the old disk again."""
        disk = await self._lose_disk(replaced=True)
        await self._recover(only="shoal restore")
        await self._put_back(disk)

    async def _lose_disk(self, *, replaced: bool) -> RemovedDisk:
        node = self._world.server()
        node.lose_power()
        disk = node.remove_disk(node.mount_point(self._volume))
        if replaced:
            self._world.mount_points.add(disk.place)
        self._removed_disks.append(disk)
        await self._boot(node)
        return disk

    async def _put_back(self, disk: RemovedDisk) -> None:
        disk.node.lose_power()
        self._removed_disks.remove(disk)
        self._removed_disks.append(disk.node.remove_disk(disk.place))
        disk.shelf.replace(disk.place)
        await self._boot(disk.node)

    async def prune(self) -> None:
        """No container protects the volume of a stopped service."""
        await self._type(f"shoal compose -p {STACK} stop db")
        await self._prune_nodes()
        await self._type(f"shoal compose -p {STACK} start db")

    async def _maybe_prune(self) -> None:
        if self._rng.random() < 0.5:
            await self._prune_nodes()

    async def _prune_nodes(self) -> None:
        world = self._world
        copies = world.complete_copies()
        for node in filter(world.is_connected, world.nodes):
            await node.prune()
        if copies and not world.complete_copies():
            raise Violation(f"the newest copy was pruned: {sorted(copies)}")
        await self._check_listing()
        await asyncio.sleep(VOLUMES_INTERVAL_SECONDS + 1)  # until the nodes have reported what is gone

    async def _check_listing(self) -> None:
        listed = (await self._world.daemon.list_volumes()).volumes
        unused = {(each.node, each.name) for each in listed if each.status is Standing.UNUSED}
        if (copies := self._world.complete_copies()) and copies <= unused:
            raise Violation(f"the newest copy is listed as unused: {sorted(copies)}")

    # --- releases -----------------------------------------------------------------------------------------

    async def rollback(self) -> None:
        await self._deploy(self._volume)
        await self._release("rollback", {}, self._volume)

    async def rename(self) -> None:
        """Rename the volume, and roll that back, perhaps on another node."""
        former = self._volume
        await self._deploy(f"{STACK}_renamed")
        if self._rng.random() < 0.3:
            await self.drain()
        await self._release("rollback", {}, former)

    async def _deploy(self, volume: str, *, may_be_refused: bool = True) -> None:
        self._releases += 1
        options = {"Labels": {STACK_LABEL: STACK}}
        mount = {"Type": "volume", "Source": volume, "Target": "/data", "VolumeOptions": options}
        template = {
            "ContainerSpec": {"Image": f"steady:{self._releases}", "Mounts": [mount]},
            "Placement": {"Constraints": ["node.role==worker"]},
        }
        wanted = {"Services": [{"Spec": {"Name": SERVICE, "TaskTemplate": template}}]}
        await self._release("deployments", wanted, volume, may_be_refused=may_be_refused)

    async def _release(
        self, action: str, wanted: dict[str, Any], volume: str, *, may_be_refused: bool = True
    ) -> None:
        """Ask for a release that mounts this volume. If it is refused, take one of the printed ways out."""
        world, path = self._world, f"/shoal/stacks/{STACK}/{action}"
        try:
            await self._call("POST", path, wanted)
        except ShoalError as refusal:
            world.story.note("operator", f"{action} refused: {refusal}")
            if volume == self._volume or not may_be_refused:
                raise
            if FLAG in refusal.overrides and self._rng.random() < 0.3:
                world.story.note("operator", f"adds {FLAG}")
                copies = [rows_in(node.folder(volume)) for node in world.nodes]
                world.ledger.chosen = {latest(copies)}
                wanted = wanted | {"AllowEmptyVolumes": True}
            else:
                for command in advised_commands(str(refusal)):
                    await self._type(command)
            await self._call("POST", path, wanted)
        await world.until(lambda: not world.view.active_deployments(), 200, "the release's end")
        release = max(world.view.all(Deployment), key=lambda each: each.number)
        if release.status is not DeploymentStatus.DEPLOYED:
            raise Violation(f"release {release.number} is {release.status}: {release.message}")
        await self._recover()

    # --- advice -------------------------------------------------------------------------------------------

    async def _recover(self, only: str = "") -> None:
        """Wait for the database. If it waits, any one of the printed ways out must end that."""
        world = self._world
        has_data = any(world.named(host).powered for host, _ in world.complete_copies())
        if await self._serves_within(
            STARTS_WITHIN_SECONDS if has_data or world.ledger.chosen else ASKS_AFTER_SECONDS
        ):
            return
        await self._maybe_prune()
        advice = self._terminal.advice = await self._explain()
        if has_data:
            raise Violation(f"the database waits, though a node that is up has all its rows: {advice}")
        if not (ways := [each for each in self._ways_out(advice) if each.startswith(only)]):
            raise Violation(f"the database waits without advice that can be followed: {advice}")
        await self._follow(way := self._rng.choice(ways))
        if not await self._serves_within(STARTS_WITHIN_SECONDS):
            raise Violation(f"the database still waits after `{way}`: {await self._explain()}")

    async def _explain(self) -> str:
        """Return what `shoal service explain` advises for the service and its present task."""
        report = await self._call("GET", f"/shoal/services/{SERVICE}/explain")
        parts = report, *report["Tasks"]
        advice = " ".join(dict.fromkeys(sentence for part in parts for sentence in part["Advice"]))
        self._world.story.note("explain", f"{[part['Why'] for part in parts]} {advice}")
        return advice

    def _ways_out(self, advice: str) -> list[str]:
        """Return the advised commands, and the advised work on machines that is possible."""
        ways = [each for each in advised_commands(advice) if not each.startswith(_ONLY_SHOWING)]
        ways += [each[0] for each in _BRING_BACK.finditer(advice) if not self._world.named(each[1]).powered]
        if self._disk_with_all_rows():
            ways += _MOUNT.findall(advice)
        return list(dict.fromkeys(ways))

    async def _follow(self, way: str) -> None:
        self._world.story.note("operator", f"follows: {way}")
        if match := _BRING_BACK.fullmatch(way):
            await self._boot(self._world.named(match[1]))
        elif _MOUNT.fullmatch(way):
            await self._put_back(self._disk_with_all_rows())
        else:
            await self._type(way)

    def _disk_with_all_rows(self) -> RemovedDisk | None:
        is_complete = self._world.ledger.is_complete
        return next(
            (disk for disk in self._removed_disks if any(map(is_complete, disk.shelf.glob("**/")))), None
        )

    async def _serves_within(self, seconds: int) -> bool:
        """Return whether the managers come to see the database running, for three seconds on end."""
        steady = 0
        for _ in range(seconds):
            await asyncio.sleep(1)
            steady = steady + 1 if self._serves() else 0
            if steady == 3:
                return True
        return False

    def _serves(self) -> bool:
        view, server = self._world.view, self._world.server()
        if server is None or any(move.phase.under_way for move in view.all(DataMove)):
            return False
        server.machine.write_rows()
        tasks = (view.get(Task, container.task.id) for container in server.machine.databases())
        return all(task is not None and task.running for task in tasks)
