"""What a plan takes the services of a Compose file for, before any of them has run."""

from pathlib import Path

import pytest
import yaml

from cluster.objects import Service
from manager.profile import profile
from tests.unit.deployments.command_line import Shell

APP = {"image": "app:1", "restart": "always"}


def own(name: str, image: str, **more) -> dict:
    return {"image": image, "restart": "always", "volumes": [f"of-{name}:/data"], **more}


def peer(name: str, others: str) -> dict:
    return own(name, "store:1", environment={"PEERS": ",".join(f"http://{each}:7" for each in others)})


CASES = {
    "clients": (
        {
            "front": {**APP, "ports": ["80:80"], "depends_on": ["api"]},
            "api": APP,
            "listed": {**APP, "expose": [80]},
            "queue": {**APP, "command": "work"},
            "cache": {"image": "redis:7"},
        },
        {"front": "server", "api": "server", "listed": "server", "queue": "worker", "cache": "server"},
    ),
    "overrides": (
        {
            "a": {**APP, "ports": ["80:80"], "x-shoal": {"role": "worker"}},
            "b": {**APP, "x-shoal": {"role": "server"}},
            "c": {**APP, "x-shoal": {"role": "member"}},
        },
        {"a": "worker", "b": "server", "c": "member"},
    ),
    "peers that name each other": (
        {"a": peer("a", "bc"), "b": peer("b", "ac"), "c": peer("c", "ab"), "d": peer("d", "abc")},
        {"a": "member", "b": "member", "c": "member", "d": "worker"},
    ),
    "numbered": (
        {f"m{n}": own(name, "mongo:8") for n, name in enumerate("abc")},
        {"m0": "member", "m1": "member", "m2": "member"},
    ),
    "numbered, on their image's volumes": (
        {f"z{n}": {**APP, "volumes": ["/data"]} for n in range(3)},
        {"z0": "member", "z1": "member", "z2": "member"},
    ),
    "independent databases": (
        {"db1": own("a", "postgres:17"), "db2": own("b", "postgres:17"), "auth": own("c", "postgres:17")},
        {"db1": "server", "db2": "server", "auth": "server"},
    ),
    "workers on common data": (
        {f"w{n}": own("a", "app:1") for n in range(3)},
        {"w0": "worker", "w1": "worker", "w2": "worker"},
    ),
    "replicas": (
        {
            "apart": own("slot", "store:1", deploy={"replicas": 3}),
            "caches": {**APP, "volumes": ["/cache"], "deploy": {"replicas": 3}},
            "together": own("a", "app:1", deploy={"replicas": 3}),
        },
        {"apart": "member", "together": "worker", "caches": "worker"},
    ),
}


@pytest.fixture
async def deploy(live, tmp_path, monkeypatch, capsys):
    async def run(services: dict) -> dict:
        volumes = {f"of-{name}": {} for name in "abcd"} | {"of-slot": {"name": "data-{{.Task.Slot}}"}}
        Path("compose.yml").write_text(yaml.safe_dump({"services": services, "volumes": volumes}))
        return await Shell(live, monkeypatch, capsys).deploy("--detach")

    monkeypatch.chdir(tmp_path)
    return run


@pytest.mark.parametrize("case", CASES)
async def test_roles(deploy, case):
    services, roles = CASES[case]
    notes = (await deploy(services))["Notes"]
    for name, role in roles.items():
        (note,) = (each for each in notes if each.startswith(f"shop_{name} is a "))
        assert role in note.partition("(")[0], note


async def test_a_plan_does_not_promise_that_a_members_clients_wait(live, deploy):
    services = CASES["numbered"][0]
    await deploy(services)
    await live.run(30)
    plan = (await deploy({name: each | {"image": "mongo:8.1"} for name, each in services.items()}))["Plan"]
    assert sum("one member" in line for line in plan) == 3
    assert not any("connections wait" in line for line in plan)


async def test_a_members_note_names_the_role_and_the_check_that_may_be_missing(deploy):
    checked = {name: peer(name, "abc") | {"healthcheck": {"test": "true"}} for name in "abc"}
    numbered = {f"z{n}": {**APP, "volumes": ["/data"]} for n in range(3)}
    notes = {
        each.split()[0]: each for each in (await deploy(checked | numbered))["Notes"] if " is a " in each
    }
    for hint in ("role: server", "health check"):
        assert hint in notes["shop_z0"]
        assert hint not in notes["shop_a"]


async def test_kinds_of_data(live, deploy):
    await deploy(
        {
            "db": own("a", "postgres:17"),
            "dump": own("b", "postgres:17", command="pg_dump -h db"),
            "uploads": own("c", "app:1", **{"x-shoal": {"data.shared": ["/data"]}}),
            "cache": {"image": "redis:7"},
        }
    )
    await live.run(30)
    found = {each.spec.name: profile(live.view, each) for each in live.view.all(Service)}
    assert {name: (each.data, each.engine and each.engine.name) for name, each in found.items()} == {
        "shop_db": ("database", "PostgreSQL"),
        "shop_dump": ("files", None),
        "shop_uploads": ("shared", None),
        "shop_cache": ("none", "Redis"),
    }


async def test_a_worker_with_a_servers_image_is_not_awaited_for_its_set_up(live, deploy):
    await deploy(
        {
            "web": {"image": "front:1", "depends_on": ["api", "queue", "store"]},
            "api": own("a", "app:1"),
            "queue": own("b", "app:1", command="work"),
            "store": own("c", "store:1", command="serve /data"),
        }
    )
    await live.run(30)
    tasks = (task for each in live.view.all(Service) for task in live.view.tasks_of_service(each.id))
    assert {task.service_name for task in tasks if task.expectation.sets_up_data} == {
        "shop_api",
        "shop_store",
    }
