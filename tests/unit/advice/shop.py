"""The project that meets the refusals."""

from pathlib import Path

from msgspec.structs import replace

from cluster.objects import Node, Task
from cluster.states import NodeState
from tests.unit.deployments.command_line import Ended, Shell

FILE = Path("compose.yml")
DEPLOY = "deploy --yes --detach --resolve-image never"
DB = "db: {image: v1:1, volumes: ['data:/d']}"


def write(services: str, more: str = "") -> None:
    FILE.write_text(f"name: shop\nservices: {{{services}}}\nvolumes: {{data: {{}}, new: {{}}}}\n{more}")


async def running(shoal: Shell) -> dict[str, set[str]]:
    """Return the images that run once the deployment has ended."""
    await shoal.live.ended({"Number": 1})
    await shoal.live.run(2)
    return shoal.live.images()


async def deployed(shoal: Shell, services: str = "", **variables: str) -> dict[str, set[str]]:
    if services:
        write(services)
    ended = await shoal(DEPLOY, **variables)
    assert ended.code == 0, ended.err
    return await running(shoal)


async def refused(shoal: Shell, line: str = DEPLOY, code: int = 1) -> Ended:
    ended = await shoal(line)
    assert ended.code == code, ended.err
    return ended


async def set_state(shoal: Shell, name: str, state: NodeState) -> None:
    node = shoal.live.view.get(Node, name)
    await shoal.live.store.update(
        lambda tx: tx.update(replace(node, status=replace(node.status, state=state)))
    )
    await shoal.live.run(1)


async def fill(shoal: Shell, name: str, *volumes: str) -> None:
    node = shoal.live.view.get(Node, name)
    has = replace(node.description, local_volumes=dict.fromkeys(volumes, 1))
    await shoal.live.store.update(lambda tx: tx.update(replace(node, description=has)))


async def describe(shoal: Shell, name: str, **fields: object) -> None:
    node = shoal.live.view.get(Node, name)
    described = replace(node, description=replace(node.description, **fields))
    await shoal.live.store.update(lambda tx: tx.update(described))


async def succeeds(shoal: Shell, *lines: str) -> None:
    for line in lines:
        await refused(shoal, line, 0)
        await shoal.live.run(1)


def edit(old: str, new: str) -> None:
    FILE.write_text(FILE.read_text().replace(old, new))


async def add_node(shoal: Shell, name: str) -> None:
    model = shoal.live.view.get(Node, "host1")
    description = replace(model.description, hostname=name, local_volumes={})
    await shoal.live.api.put(Node(id=name, description=description, status=model.status))


def nodes(shoal: Shell) -> list[str]:
    return [task.node_id for task in shoal.live.view.all(Task) if task.running and task.service_id]


async def imported(shoal: Shell, name: str) -> None:
    await shoal.live.run(2)
    used = {"shop_data": 1, **shoal.live.view.get(Node, "host1").description.used_volumes}
    used[name] = shoal.live.clock.now()
    await describe(shoal, "host1", local_volumes=dict.fromkeys(used, 1), used_volumes=used)
    await shoal.live.run(1)
