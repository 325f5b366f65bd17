"""Stacks of any size and of several shapes, and the requests that check them."""

from collections.abc import Awaitable, Callable
from typing import Any

from cluster.objects import Service
from cluster.rbac import CALLER, Caller, UserRole
from cluster.values.stack_label import STACK
from tests.unit.api.manager import Api

Json = dict[str, Any]
ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("shop",)).header()}
PATH = "/shoal/stacks/shop/deployments"
_VOLUME = {"Type": "volume", "Target": "/data"}
_FILE = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o400}
SHAPES: dict[str, Callable[[int], Json]] = {
    "plain": lambda _: {},
    "global": lambda _: {"Mode": {"Global": {}}},
    "chain": lambda n: {"Labels": {"shoal.depends-on": f"s{n - 1}"} if n else {}},
    "shared volume": lambda _: {"Container": {"Mounts": [{**_VOLUME, "Source": "shop_data"}]}},
    "own volumes": lambda n: {"Container": {"Mounts": [{**_VOLUME, "Source": f"shop_data{n}"}]}},
    "ports": lambda n: {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 10000 + n}]}},
    "hosts": lambda n: {"Labels": {"shoal.http.host": f"s{n}.shop.test", "shoal.http.port": "80"}},
    "paths": lambda n: {
        "Labels": {"shoal.http.host": "shop.test", "shoal.http.path": f"/s{n}", "shoal.http.port": "80"}
    },
    "secret": lambda _: {"Container": {"Secrets": [{"SecretName": "shop_key", "File": _FILE}]}},
}


def specs(shape: str, count: int, image: str = "web:1") -> list[Json]:
    made = []
    for number in range(count):
        more = SHAPES[shape](number)
        task = {"ContainerSpec": {"Image": image, **more.pop("Container", {})}}
        labels = {STACK: "shop", **more.pop("Labels", {})}
        made.append({"Name": f"shop_s{number}", "Labels": labels, "TaskTemplate": task, **more})
    return made


async def prepare(api: Api, *, quota: bool) -> None:
    await api.ok("POST", "/secrets/create", {"Name": "shop_key", "Data": "eA==", "Labels": {STACK: "shop"}})
    if quota:
        await api.ok("POST", "/shoal/quotas/shop", {"Bounds": {"Tasks": 10**5, "Ports": 10**5}})


async def check(api: Api, services: list[Json]) -> None:
    answer = await api.ok("POST", "/shoal/plan?check=true", {"Services": services}, **ANN)
    assert answer["Refusals"] == []


async def plan(api: Api, services: list[Json]) -> None:
    answer = await api.ok("POST", "/shoal/plan", {"Services": services}, **ANN)
    assert len(answer["Services"]) == len(services)


async def dry_run(api: Api, services: list[Json]) -> None:
    answer = await api.ok("POST", f"{PATH}?dry-run=1", {"Services": [{"Spec": e} for e in services]}, **ANN)
    assert answer["Refusals"] == []


async def batch(api: Api, services: list[Json]) -> None:
    writes = []
    for spec in services:
        old = api.manager.store.view().by_name(Service, spec["Name"])
        writes.append({"Spec": spec, **({"ID": old.id, "Version": old.version} if old else {})})
    for first in range(0, len(writes), 1000):
        answer = await api.ok(
            "POST", "/shoal/services/batch", {"Writes": writes[first : first + 1000]}, **ANN
        )
        assert {each["Result"] for each in answer} <= {"created", "updated"}, answer[0]


WAYS: dict[str, Callable[[Api, list[Json]], Awaitable[None]]] = {
    each.__name__: each for each in (check, plan, dry_run, batch)
}
