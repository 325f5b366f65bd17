"""The tests of deployments share these parts of the stack shop."""

import base64
from typing import Any

from msgspec.structs import replace

from cluster.objects import ClusterImage, Node, Task
from tests.unit.deployments.live import PATH, Json, Live, migration, service

AFTER = "migrate:service_completed_successfully"
ONCE = {"RestartPolicy": {"Condition": "none"}}


def shop(web: str = "v1", worker: str = "", migrate: str = "") -> list[Json]:
    data = {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]}
    return [
        service("web", web, port=8080, DependsOn=AFTER),
        service("worker", worker or "v2" * (web != "v1") or "v1", DependsOn=AFTER),
        migration(migrate or "v2" * (web != "v1") or "v1", DependsOn="db:service_healthy"),
        service("db", "pg", Container=data),
    ]


def db(image: str, *env: str, volume: str = "shop_data", path: str = "/data", **more: object) -> Json:
    mounts = [{"Type": "volume", "Source": volume, "Target": path}] if volume else []
    return service("db", image, Container={"Env": env, "Mounts": mounts, **more})


def secret(content: str) -> Json:
    return {"Secrets": [{"Name": "shop_key", "Data": base64.b64encode(content.encode()).decode()}]}


def with_secret(name: str, image: str = "v1", **more: object) -> Json:
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
    return service(name, image, Container={"Secrets": [{"SecretName": "shop_key", "File": file}]}, **more)


async def preview(live: Live, *services: Json, **wanted: Any) -> Json:
    return dict(await live.api.ok("POST", f"{PATH}?dry-run=1", {"Services": services, **wanted}))


def running(live: Live, image: str) -> list[Task]:
    return [task for task in live.view.all(Task) if task.running and task.spec.image == image]


async def change_node(live: Live, id: str, **fields: Any) -> None:
    await live.store.update(lambda tx: tx.update(replace(tx.get(Node, id), **fields)))


async def built(live: Live, number: int) -> str:
    for node in live.view.all(Node):
        engine = replace(node.description.engine, knows=(*node.description.engine.knows, ClusterImage.kind))
        await change_node(live, node.id, description=replace(node.description, engine=engine))
    reference = f"shoal.internal/shop/web@sha256:{number:064x}"
    copies = {"host1": 1, "host2": 1}
    await live.api.put(ClusterImage(id=reference, stack="shop", copies=copies, holders=("host1",)))
    return reference
