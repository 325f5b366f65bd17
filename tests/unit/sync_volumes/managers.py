"""The managers' side of one sync volume, with its controller and handlers, on a fake clock."""

from types import SimpleNamespace

from msgspec.structs import replace

from cluster.objects import SYNC_VOLUMES, Cluster, Node, ReplicatedVolume, Service, Task, VolumeCopy
from cluster.objects.formats import Format
from cluster.states import NodeState
from cluster.volumes.replicated import Use
from cluster.volumes.sync import Report
from manager.replicated_volumes.controller import MirrorController, ReplicationController
from manager.rpc.storage import sync_volumes
from manager.store import Store
from tests.fakes.clock import ManualClock
from tests.fakes.proposer import LocalProposer
from tests.unit.replicated_volumes import volumes

GIB = 1 << 30
GOOD = {"connected": True, "peer_disk": "uptodate"}


def node(name):
    plain = volumes.node(name)
    engine = replace(plain.description.engine, knows=(SYNC_VOLUMES,))
    status = replace(plain.status, address=f"192.0.2.{ord(name)}")
    return replace(plain, description=replace(plain.description, engine=engine), status=status)


def service(size="1g"):
    return volumes.service(replication="sync", size=size)


class Managers:
    """After `begin`, task t has volume `data` on a, and the secondary b is in sync."""

    async def begin(self, labels=None, *, used=True):
        self.clock, self.told = ManualClock(), []
        self.store = Store(self.clock)
        self.proposer = LocalProposer(self.store)
        self.access = SimpleNamespace(store=self.store, clock=self.clock, confirmed=self._confirmed)
        self.controllers = [
            kind(self.store, self.clock, lambda node_id, _: self.told.append(node_id))
            for kind in (ReplicationController, MirrorController)
        ]
        cluster = Cluster(id="cluster", format=max(Format))
        await self.put(cluster, *map(node, "abc"), Service(id="db", spec=replace(service(), labels=labels)))
        await self.task("t", "a")
        if used:
            await self.use("t")
            await self.report("a", formatted=True, **GOOD)
            await self.use("t", starts=True)
        return self

    async def _confirmed(self):
        return self.store.view()

    @property
    def volume(self):
        return self.store.view().get(ReplicatedVolume, "data")

    @property
    def pair(self):
        return self.volume.node_id, self.volume.sync.secondary, self.volume.sync.in_sync

    async def put(self, *objects):
        def write(tx):
            for each in objects:
                tx.update(each) if tx.get(type(each), each.id) else tx.create(each)

        await self.store.update(write)
        await self.after(0)

    async def after(self, nanoseconds):
        await self.clock.advance(nanoseconds)
        for controller in self.controllers * 4:
            for name in sorted(controller.subjects(self.store.view())):
                await self.store.batch(controller.decide(self.store.view(), name).writes())

    async def task(self, id, node_id, size="1g"):
        await self.put(replace(volumes.task(id, node_id), spec=service(size).task_template))

    async def end(self, id):
        await self.put(volumes.ended(self.store.view().get(Task, id)))

    async def set(self, name, state=NodeState.DOWN):
        known = self.store.view().get(Node, name)
        await self.put(replace(known, status=replace(known.status, state=state, down_at=self.clock.now())))

    async def restore(self):
        await self.put(replace(self.store.view().cluster(), generation=1))

    async def use(self, id, *, starts=False, spare=None):
        node_id = self.store.view().get(Task, id).node_id
        said = await sync_volumes.use(self.access, node_id, Use(id, "data", spare=spare), starts=starts)
        await self.after(0)
        return said

    async def report(self, node_id, **fields):
        """By default the node has a good copy, and has obeyed the present epoch."""
        known = {"disk": "uptodate", "room": GIB, "key": f"key-{node_id}"}
        if self.volume is not None and self.volume.sync is not None:
            known |= {"epoch": self.volume.sync.epoch, "was_primary": node_id == self.volume.node_id}
        order = await sync_volumes.report(self.access, node_id, Report("data", **known | fields))
        await self.after(0)
        return order


ASYNC = ReplicatedVolume(
    id="data", node_id="a", generation=5, folders=("a", "b"), copies=(VolumeCopy(node_id="b", at=1),)
)
OF_A = {"epoch": 50, "was_primary": True, "twin": "b", "minor": 1000, "formatted": True}
OF_B = OF_A | {"was_primary": False, "twin": "a"}


async def from_backup():
    managers = await Managers().begin(used=False)
    await managers.put(ASYNC)
    await managers.restore()
    return managers
