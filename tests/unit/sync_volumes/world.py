"""Three or four hosts and the managers' real decisions keep one sync volume in virtual time.

Raft is one store whose entries may be delayed or lost. Tasks are placed at random.
"""

import asyncio
from contextlib import ExitStack, suppress
from itertools import count
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from msgspec.structs import replace

from cluster.errors import ShoalError, Unavailable
from cluster.objects import Cluster, Node, ReplicatedVolume, Service, Task, TaskStatus
from cluster.objects.formats import Format
from cluster.seams import SECOND
from cluster.states import Availability, NodeState, TaskState
from manager.replicated_volumes.checker import illegal
from manager.replicated_volumes.controller import MirrorController, ReplicationController
from manager.store import Store
from tests.fakes.drbd.kernel import Wire
from tests.fakes.drbd.ledger import Ledger
from tests.fakes.drbd.seam import stand_ins
from tests.simulator.clock import NodeClock
from tests.simulator.loop import PROCESS, START, Process, VirtualLoop, close_tasks
from tests.simulator.network import NOBODY
from tests.unit.replicated_volumes import volumes
from tests.unit.sync_volumes import managers
from tests.unit.sync_volumes.hosts import NAME, Host
from worker.volumes import store as volume_store

MANAGERS = "managers"
"""This is their address, in `cuts`."""
SPEC = volumes.service(replication="sync", size="1g", **{"rebuild-after": "20s"})
DOWN_AFTER = 4 * SECOND


class World:
    """The world has all of one run. It is also the store's proposer."""

    def __init__(self, root, seed=0, hosts="abc"):
        self.root, self.rng, self.loop = root, Random(seed), VirtualLoop()
        self.clock = NodeClock(self.loop, 0)
        self.story, self.processes, self.cuts = [], [], []
        self.quorum, self.unreliable = True, 0.0
        """So many of the requests, answers and entries are lost, late or repeated."""
        self.wire = Wire(self.rng, lambda source, target: (source, target) in self.cuts, self.note)
        self.hosts = {name: Host(self, name) for name in hosts}
        kernels = {name: host.kernel for name, host in self.hosts.items()}
        self.ledger = Ledger(self.wire, kernels.get, self.violated)
        self.store = Store(self.clock, self.rng)
        self.store.bind(self)
        self.leader = None
        self.new_epoch = asyncio.Event()
        self.place = lambda nodes: self.rng.choice(nodes)
        self._indexes, self._task_ids = count(1), count(1)

    def note(self, who, what):
        self.story.append(f"{(self.loop.now - START) / SECOND:7.2f} {who}: {what}")

    def violated(self, what):
        self.note("VIOLATION", what)
        self.loop.failures.append(what)
        raise AssertionError(what)

    def process(self, name):
        self.processes.append(Process(self.loop, name))
        return self.processes[-1]

    def run(self, scenario):
        """Form the cluster, and run a coroutine function to its end."""

        async def main():
            nodes = map(managers.node, self.hosts)
            objects = Cluster(id="cluster", format=max(Format)), Service(id="db", spec=SPEC), *nodes
            await self.store.update(lambda tx: [tx.create(each) for each in objects])
            self.elect()
            for host in self.hosts.values():
                host.start()
            await scenario(self)

        with ExitStack() as stack:
            unsynced = volume_store, "write_durably", lambda path, content, **_: path.write_bytes(content)
            for owner, name, value in (*stand_ins(lambda: PROCESS.get().kernel), unsynced):
                stack.enter_context(patch.object(owner, name, value))
            try:
                self.loop.run(main())
            except AssertionError as error:
                error.add_note("\n".join(self.story[-80:]))
                raise
            finally:
                self.loop.bury()
                for process in self.processes:
                    process.alive = False
                    close_tasks(self.loop, process.tasks())
                close_tasks(self.loop, self.loop.free_tasks)

    async def settle(self, seconds=150):
        """Wait until the volume is in sync, and a container's writes are acknowledged."""
        due, why = self.ledger.accounts[NAME], ""
        for _ in range(seconds):
            before = len(due.due)
            await asyncio.sleep(1)
            why = self.ledger.unsettled(self.volume) if self.volume else "there is no volume"
            if not (why := why or ("" if len(due.due) > before else "nothing is written")):
                return
        self.violated(f"not settled within {seconds} s: {why}; {self.volume}")

    # --- the managers -------------------------------------------------------------------------------------

    def view(self):
        return self.store.view()

    @property
    def volume(self):
        return self.view().get(ReplicatedVolume, NAME)

    @property
    def primary(self):
        return self.hosts[self.volume.node_id]

    @property
    def secondary(self):
        return self.hosts[self.volume.sync.secondary]

    def elect(self, backup=None):
        """Begin with a new leader. What the former one was doing ends without an answer."""
        if self.leader is not None:
            self.leader.kill()
        snapshot, self.store = backup or self.store.snapshot(), Store(self.clock, self.rng)
        self.store.restore(next(self._indexes), iter(snapshot))
        self.store.bind(self)
        self.leader = self.process("leader")
        for kind in (ReplicationController, MirrorController):
            self.leader.start(kind(self.store, self.clock, self._tell).run())
        self.leader.start(self._orchestrate())
        for host in self.hosts.values():
            host.wake.set()

    async def restore(self, backup):
        """Replace the managers by those of a backup, which is a snapshot's chunks."""
        generation = self.view().cluster().generation + 1
        self.elect(backup)
        await self.store.update(lambda tx: tx.update(replace(tx.cluster(), generation=generation)))
        if self.volume is None:  # the backup is older than the service, which is deployed again later
            await self.store.update(lambda tx: [tx.delete(Task, each.id) for each in list(tx.all(Task))])

    async def propose(self, entry):
        store = self.store
        if PROCESS.get() is not None:
            await asyncio.sleep(self._delay())
            if not self.quorum:
                raise Unavailable("there is no quorum")
        old = self.volume
        outcome = store.apply(next(self._indexes), entry)
        if (new := self.volume) is not old and new is not None:
            if old is None or self._gist(old) != self._gist(new):
                self.note("record", self._gist(new))
            if old is not None and old.sync.epoch != new.sync.epoch:
                self.new_epoch.set()
            self.ledger.committed(old, new)
            if why := illegal(old, new):
                self.violated(why)
        if PROCESS.get() is not None and self._goes_wrong():
            raise Unavailable("the leader does not know whether the entry is committed")
        return outcome

    @staticmethod
    def _gist(volume):
        sync = volume.sync
        lists = {"unusable": sync.unusable, "unheard": sync.unheard, "overtaken": volume.overtaken}
        named = "".join(f" {word}={','.join(ids)}" for word, ids in lists.items() if ids)
        return f"{volume.node_id}/{sync.secondary} epoch={sync.epoch % 1000} in_sync={sync.in_sync}{named}"

    def _goes_wrong(self):
        return self.rng.random() < self.unreliable

    def _delay(self):
        return self.rng.random() * (self.rng.choice((1, 4, 30)) if self._goes_wrong() else 0.02)

    def _tell(self, node_id, message):
        if self.in_session(host := self.hosts[node_id]):
            host.wake.set()
        return True

    def in_session(self, host):
        cut = (host.address, MANAGERS) in self.cuts or (MANAGERS, host.address) in self.cuts
        return host.up and self.quorum and not cut

    async def call(self, host, handle):
        """Send a request to the leader. It may arrive twice, or after its sender has given up."""
        answer = self.loop.create_future()

        async def confirmed():
            if not self.quorum:
                raise Unavailable("there is no quorum")
            return self.view()

        async def serve():
            try:
                said = await handle(SimpleNamespace(store=self.store, clock=self.clock, confirmed=confirmed))
            except ShoalError as error:
                said = error
            if (MANAGERS, host.address) not in self.cuts and not self._goes_wrong():
                self.loop.call_later(self._delay(), deliver, said, context=NOBODY)

        def deliver(said):
            if not answer.done():
                answer.set_result(said)

        def arrive():
            if self.leader is not None:
                self.leader.start(serve())

        if (host.address, MANAGERS) not in self.cuts:
            for _ in range(self.rng.choice((0, 2)) if self._goes_wrong() else 1):
                self.loop.call_later(self._delay(), arrive, context=NOBODY)
        timer = self.loop.call_later(6, deliver, Unavailable("no manager answers"))
        try:
            said = await answer
        finally:
            timer.cancel()
        if isinstance(said, ShoalError):
            raise said
        return said

    # --- nodes and tasks ----------------------------------------------------------------------------------

    def tasks_of(self, host):
        """Return a node's tasks that have not ended. A container that the managers don't know is to stop."""
        if not self.in_session(host):
            return []
        own = (each for each in self.view().all(Task) if each.node_id == host.name)
        found = {each.id: each for each in own if not each.status.state.terminal}
        unknown = (volumes.ended(volumes.task(id, host.name)) for id in host.containers if id not in found)
        return [*found.values(), *unknown]

    def task_is(self, task, state):
        self.change(Task, task.id, lambda known: replace(known, status=TaskStatus(state=state)))

    def change(self, kind, id, changed):
        """Have the leader write a change of an object, if it can."""

        def write(tx):
            if (known := tx.get(kind, id)) is not None and (new := changed(known)) != known:
                tx.update(new)

        async def try_to():
            with suppress(ShoalError):
                await self.store.update_retrying(write)

        if self.leader is not None:
            self.leader.start(try_to())

    async def _orchestrate(self):
        heard = dict.fromkeys(self.hosts, self.loop.now)
        while True:
            for name, host in self.hosts.items():
                if self.in_session(host) or not self.quorum:
                    heard[name] = self.loop.now
                down = self.loop.now - heard[name] > DOWN_AFTER
                node = self.view().get(Node, name)
                if down != (node.status.state is NodeState.DOWN) and (down or self.in_session(host)):
                    self.note(name, "is down" if down else "is ready")
                    state = NodeState.DOWN if down else NodeState.READY
                    status = replace(node.status, state=state, down_at=self.clock.now())
                    self.change(Node, name, lambda known, status=status: replace(known, status=status))
                    host.wake.set()
            with suppress(ShoalError):
                await self.store.update(self._keep_one_task)
            await asyncio.sleep(1)

    def _keep_one_task(self, tx):
        ready = (each for each in tx.all(Node) if each.status.state is NodeState.READY)
        nodes = sorted(each.id for each in ready if each.spec.availability is Availability.ACTIVE)
        wanted = False
        for task in list(tx.all(Task)):
            if task.status.state.terminal:
                tx.delete(Task, task.id)
            elif not task.desired_state.stops and task.node_id not in nodes:
                tx.update(replace(task, desired_state=TaskState.SHUTDOWN))
            elif not task.desired_state.stops:
                wanted = True
        unknown = self.volume is None and any(each.kernel.files for each in self.hosts.values())
        if nodes and not wanted and not unknown:
            task = volumes.task(f"t{next(self._task_ids)}", self.place(nodes))
            self.note(task.node_id, f"gets task {task.id}")
            tx.create(replace(task, spec=SPEC.task_template))
