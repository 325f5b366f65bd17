"""A stack with data: its volume, what a node reports of it, and its restore."""

from typing import Any

from msgspec.structs import replace

from cluster.objects import Node
from cluster.states import NodeState
from cluster.values.stack_label import STACK
from cluster.volumes.catalog import NodeVolume
from manager.store import Transaction, View
from shoal.backup.restoring.stack import restore_stack
from tests.unit.api.proxy import Proxy
from tests.unit.deployments.live import Json, Live, service

DATA = NodeVolume(name="shop_data", stack="shop")


def mount(name: str, stack: str = "shop") -> Json:
    labels = {STACK: stack} if stack else {}
    return {"Type": "volume", "Source": name, "Target": f"/{name}", "VolumeOptions": {"Labels": labels}}


def db(*more: Json, **changes: Any) -> Json:
    return service("db", Container={"Mounts": [mount("shop_data"), *more]}, **changes)


async def change(live: Live, id: str, state: NodeState = NodeState.READY, **described: Any) -> None:
    def write(tx: Transaction) -> None:
        node = tx.get(Node, id)
        assert node is not None
        status, description = replace(node.status, state=state), replace(node.description, **described)
        tx.update(replace(node, status=status, description=description))

    await live.store.update_retrying(write)


async def restore(live: Live, state: View) -> list[str]:
    lines: list[str] = []
    proxy: Any = Proxy(live.api)
    async with live.ticking():
        await restore_stack(proxy, state, "shop", lines.append, "b1")
    return lines
