"""A controller without objects to work on hears of nothing else."""

import asyncio

from cluster.cancellation import cancel_and_wait
from cluster.objects import Node, Task
from manager.controller.loop import ControlLoop
from manager.store import Store
from tests.fakes.clock import ManualClock, settle
from tests.fakes.proposer import LocalProposer


async def test_it_hears_from_its_first_object_until_its_last_has_gone():
    heard = []

    class OfNodes(ControlLoop):
        name, watches, works_on = "of nodes", (Node, Task), (Node,)

        def note(self, event):
            heard.append(f"{event.object.id} {event.kind}")

    store = Store(clock := ManualClock())
    LocalProposer(store)
    running = asyncio.create_task(OfNodes(store, clock).run())
    await settle()
    await store.update(lambda tx: tx.create(Task(id="before")))
    await store.update(lambda tx: tx.create(Node(id="node")))
    await store.update(lambda tx: tx.create(Task(id="during")))
    await store.update(lambda tx: tx.delete(Node, "node"))
    await store.update(lambda tx: tx.create(Task(id="after")))
    await settle()
    await cancel_and_wait(running)
    assert heard == ["node created", "during created", "node deleted"]
