"""A client with sync volumes, whose containers write to the model of DRBD (`tests.fakes.drbd`)."""

from contextlib import suppress
from random import Random
from typing import TYPE_CHECKING, Any

from cluster.objects import Node, ReplicatedVolume, StoreObject
from cluster.seams import SECOND
from cluster.volumes.replicated import DRIVER
from manager.replicated_volumes.outage import blocked
from manager.store import View
from tests.fakes.drbd.kernel import Kernel, Wire
from tests.fakes.drbd.ledger import Ledger
from tests.simulator.workload import OwnService, Unknown

if TYPE_CHECKING:
    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container

NAME = "mirrored"


class SyncWriter(OwnService):
    """Moves and updates its service, and verifies its volume or fails it over by hand."""

    part, number = "sync", 188

    def spec(self) -> dict[str, Any]:
        options = {"replication": "sync", "size": "1g", "rebuild-after": self.rng.choice(("10s", "5m"))}
        mount = {
            "Type": "volume",
            "Source": NAME + "-{{.Task.Slot}}",
            "Target": "/data",
            "VolumeOptions": {"DriverConfig": {"Name": DRIVER, "Options": options}},
        }
        image = self.rng.choice(("steady:1", "steady:1", "slow:1"))
        return {
            "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": [mount]}},
            "Mode": {"Replicated": {"Replicas": self.rng.choice((1, 1, 2))}},
        }

    async def act(self) -> None:
        await self.rng.choices((self.move, self.new_version, self.verify, self.fail_over), (5, 2, 1, 3))[0]()

    async def verify(self) -> None:
        """`shoal volume verify`."""
        await self._post("verify", {})

    async def fail_over(self) -> None:
        """`shoal volume failover`, which is refused while the primary is up."""
        await self._post("failover", {"Force": self.rng.random() < 0.5})

    async def _post(self, what: str, body: dict[str, Any]) -> None:
        with suppress(Unknown):
            answer = await self.request("POST", f"/shoal/volumes/{NAME}-1/{what}", body)
            self.world.story.note(self.name, f"asks for {what} {body}: {answer.status}")


class SyncPromises:
    """Called where records are written and containers start. The ledger has the checks."""

    def __init__(self, checks: "Checks") -> None:
        world = self._world = checks.world
        self._violated, self._rng = checks.violated, Random(f"{world.seed} sync writes")
        self.wire = Wire(Random(f"{world.seed} DRBD"), world.network.is_cut, world.story.note)
        self._ledger = Ledger(self.wire, self._kernel_of, checks.violated)
        self._kernels: dict[str, Kernel] = {}
        """A node's id goes on naming its machine after that has left the cluster."""

    def _kernel_of(self, node_id: str) -> Kernel | None:
        return self._kernels.get(node_id)

    def committed(self, old: StoreObject | None, new: StoreObject | None) -> None:
        """Note that an object was written."""
        if isinstance(new, Node) and (node := self._world.node_of(new.id)) is not None:
            self._kernels[new.id] = node.machine.kernel
        elif isinstance(new, ReplicatedVolume) and new.sync is not None:
            if not isinstance(old, ReplicatedVolume) or old.sync.epoch != new.sync.epoch:
                pair = "/".join(each[:6] for each in (new.node_id, new.sync.secondary))
                self._world.story.note("-", f"{new.id} is on {pair}, in sync: {new.sync.in_sync}")
            self._ledger.committed(old, new)

    def started(self, container: "Container") -> None:
        """Let a container sync one write after the other, for as long as it runs."""
        for name in container.mirrored:
            self._write(container, name, container.started_at)

    def _write(self, container: "Container", name: str, started_at: int) -> None:
        machine = container.machine

        def heard(succeeded: bool) -> bool:
            container.writing, ends_with = False, container.ends_with
            if ends_with is not None or not succeeded:
                machine.exit(container, 1 if ends_with is None else ends_with)
                return False
            self._world.later(self._rng.randrange(2 * SECOND), self._write, container, name, started_at)
            return True

        if not container.running or container.started_at != started_at:
            return
        device = machine.kernel.devices.get(name)
        if device is None or not (device.primary and device.mounted):
            self._violated(f"{container.task.name} runs on {machine.name}, where {name} is not mounted")
        container.writing = True
        self._ledger.write(device, heard)

    def unsettled(self, view: View) -> str:
        """Name a volume that is not usable and in sync, unless it needs a node that was removed."""
        due = (each for each in view.all(ReplicatedVolume) if each.sync and not stranded(view, each))
        return next(filter(None, map(self._ledger.unsettled, due)), "")


def stranded(view: View, volume: ReplicatedVolume) -> bool:
    """Tell whether a volume waits for a user, since the node with its only current copy was removed."""
    nodes = view.by_id(Node)
    return volume.node_id not in nodes and not volume.sync.in_sync and bool(blocked(nodes, volume))
