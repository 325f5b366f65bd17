"""The tests of deployments share these parts of the stack shop."""

import base64
from typing import Any

from cluster.objects import Task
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


def secret(content: str) -> Json:
    return {"Secrets": [{"Name": "shop_key", "Data": base64.b64encode(content.encode()).decode()}]}


def with_secret(name: str, image: str = "v1", **more: object) -> Json:
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
    return service(name, image, Container={"Secrets": [{"SecretName": "shop_key", "File": file}]}, **more)


async def preview(live: Live, *services: Json, **wanted: Any) -> Json:
    return dict(await live.api.ok("POST", f"{PATH}?dry-run=1", {"Services": services, **wanted}))


def running(live: Live, image: str) -> list[Task]:
    return [task for task in live.view.all(Task) if task.running and task.spec.image == image]
