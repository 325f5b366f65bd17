"""One `stack deploy` is one update of each service, so a rollback returns to what ran, with its content."""

import asyncio
from collections.abc import Mapping

import pytest

from cluster.objects import Config, Secret, Service
from cluster.spec import ServiceSpec
from cluster.spec.payload import payload_bytes
from shoal.client.engine.requests import Engine
from shoal.deploy.as_docker import StackDeployment
from tests.unit.api.manager import Api
from tests.unit.deployments.live import Live
from tests.unit.stack.compose import stack

FILE = """
services:
  a:
    image: i
    environment: {V: $V}
    secrets: [crt, key]
    configs: [conf]
    deploy: {replicas: 2, labels: {%s}}
secrets: {crt: {environment: CRT}, key: {environment: KEY}}
configs: {conf: {environment: CONF}}
"""
FIRST = {"V": "1", "CRT": "crt1", "KEY": "key1", "CONF": "conf1"}
SECOND = {"V": "2", "CRT": "crt2", "KEY": "key2", "CONF": "conf2"}


@pytest.fixture
def api(live: Live) -> Api:
    return live.api


async def deploy(live: Live, values: Mapping[str, str], text: str = FILE % "") -> None:
    """Deploy, and let the collector delete what it would."""
    engine, files = Engine(f"tcp://127.0.0.1:{live.api.client.port}"), stack(text, variables=values)
    options = {"prune": False, "resolve": "never", "allow_empty_volumes": False}
    async with live.ticking():
        await asyncio.to_thread(lambda: StackDeployment(engine, files, **options).write(print))
    await live.run(30)


def stored(api: Api, name: str = "s_a") -> Service:
    found = api.manager.store.view().by_name(Service, name)
    assert found is not None
    return found


def contents(api: Api, spec: ServiceSpec) -> set[str]:
    view, container = api.manager.store.view(), spec.task_template.container_spec
    assert container is not None
    secrets = [view.get(Secret, each.secret_id) for each in container.secrets or ()]
    configs = [view.get(Config, each.config_id) for each in container.configs or ()]
    return {payload_bytes(each.spec.data).decode() if each else "gone" for each in (*secrets, *configs)}


async def roll_back(api: Api, name: str = "s_a") -> list[str]:
    now = await api.ok("GET", f"/services/{name}")
    path = f"/services/{name}/update?rollback=previous&version={now['Version']['Index']}"
    return (await api.ok("POST", path, now["Spec"]))["Warnings"] or []


@pytest.mark.parametrize("changed", ["CRT", "KEY CONF", "CRT KEY CONF V"])
async def test_a_rollback_returns_to_what_ran(live: Live, api: Api, changed: str) -> None:
    await deploy(live, FIRST)
    before, values = stored(api).spec, FIRST | {name: SECOND[name] for name in changed.split()}
    for _ in range(2):  # the same file again is no update
        await deploy(live, values)
        assert contents(api, stored(api).spec) == {values[name] for name in ("CRT", "KEY", "CONF")}
        assert stored(api).previous_spec == before  # where an automatic rollback goes, too
    await roll_back(api)
    assert stored(api).spec == before
    assert contents(api, before) == {"crt1", "key1", "conf1"}


async def test_a_service_that_gives_up_a_changed_secret_gets_the_old_content_back(
    live: Live, api: Api
) -> None:
    await deploy(live, FIRST)
    await deploy(live, SECOND, (FILE % "").replace("[crt, key]", "[key]"))
    await roll_back(api)
    assert contents(api, stored(api).spec) == {"crt1", "key1", "conf1"}


async def test_contents_too_large_for_one_write_are_one_update_too(live: Live, api: Api) -> None:
    first, second = (
        {name: each[name] * 70_000 for name in ("CRT", "KEY", "CONF")} for each in (FIRST, SECOND)
    )
    await deploy(live, FIRST | first)
    before = stored(api).spec
    await deploy(live, SECOND | second)
    assert stored(api).previous_spec == before
    assert contents(api, stored(api).spec) == set(second.values())


async def test_a_service_outside_the_file_gets_one_update(live: Live, api: Api) -> None:
    await deploy(live, FIRST)
    await api.service("other", TaskTemplate=(await api.ok("GET", "/services/s_a"))["Spec"]["TaskTemplate"])
    await deploy(live, SECOND)
    assert contents(api, stored(api, "other").spec) == {"crt2", "key2", "conf2"}
    await roll_back(api, "other")
    assert contents(api, stored(api, "other").spec) == {"crt1", "key1", "conf1"}


async def test_the_last_good_version_outlasts_two_trials(live: Live, api: Api) -> None:
    text = FILE % "shoal.release.canary: '1'"
    await deploy(live, FIRST, text)
    before = stored(api).spec
    for values in (SECOND, {name: "3" for name in FIRST}):
        await deploy(live, values, text)
        assert stored(api).last_good is not None
    await roll_back(api)
    assert stored(api).spec == before
    assert contents(api, before) == {"crt1", "key1", "conf1"}


async def test_a_rollback_names_the_old_version(live: Live, api: Api) -> None:
    await deploy(live, FIRST)
    await deploy(live, FIRST | {"KEY": "key2"})
    (warning,) = await roll_back(api)
    assert "gets secret s_key.1, which its spec goes on calling s_key" in warning
    assert await roll_back(api) == []


@pytest.mark.parametrize(("second", "status"), [("nothing", 404), ("S_CRT", 400)])
async def test_all_get_their_content_or_none(live: Live, api: Api, second: str, status: int) -> None:
    await deploy(live, FIRST)
    index = api.index
    body = {"Secrets": [{"Name": name, "Data": "eA=="} for name in ("s_crt", second)]}
    assert (await api("POST", "/shoal/versions", body))[0] == status
    assert api.index == index
