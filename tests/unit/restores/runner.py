"""A runner takes a restore's steps without moving any bytes."""

from typing import Any

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.objects import Node
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.states import NodeState
from shoal.backup.restoring.run import AbsentNode, Run
from tests.unit.api.proxy import Proxy
from tests.unit.deployments.live import Live

DATA = RestoreStep(kind=StepKind.VOLUME, name="data", host="host1", backup="b1", services=("shop_db",))


def record(*steps: RestoreStep, **more: Any) -> Restore:
    return replace(Restore(subject="volume data", backup="b1", run="r", steps=steps), **more)


async def change(live: Live, changed: Any) -> None:
    await live.store.update(lambda tx: tx.update(changed))


async def set_state(live: Live, node_id: str, state: NodeState) -> None:
    node = live.view.get(Node, node_id)
    await change(live, replace(node, status=replace(node.status, state=state)))


class Runner:
    """Each request takes a tick. The answers to `lost` never arrive."""

    def __init__(self, live: Live) -> None:
        self.live, self._proxy = live, Proxy(live.api)
        self.taken: list[tuple[str, str]] = []
        self.lost: list[str] = []

    async def call(self, method: str, path: str, body: Any = None) -> Any:
        await self.live.run(0)
        answer = await self._proxy.call(method, path, body)
        if (route := path.rpartition("/")[2]) in self.lost:
            self.lost.remove(route)
            raise Unavailable("the leader has changed")
        return answer

    async def take(self, step: RestoreStep, node: Any) -> str:
        if node is None:
            raise AbsentNode(step.host)
        self.taken.append((step.name, node["ID"]))
        return node["ID"]

    async def run(self, restore: Restore, expected: str = "", take: Any = None) -> Run:
        run = Run(self, restore, take or self.take, lambda _: None)
        await run.run(expected)
        return run
