"""A project's services may have the names that Compose allows. Swarm's own ways in keep Swarm's rule."""

import json
from pathlib import Path

import pytest

from tests.unit.deployments.command_line import Shell


def write(*names: str, **more: object) -> None:
    services = {name: {"image": "v1", "restart": "always"} for name in names}
    Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": services | more}))


async def test_services_with_such_names_are_deployed_awaited_and_found(shoal: Shell) -> None:
    names = ("app.indexer", "app-indexer", "php8.3", "_a", "b_", ".c")
    write(*names, web={"image": "v1", "restart": "always", "depends_on": ["app.indexer"]})
    await shoal.deploy()
    assert shoal.live.images().keys() == {*names, "web"}
    (attachment,) = shoal.live.service("app.indexer").spec.task_template.networks
    assert attachment.aliases == ["app.indexer"]
    for name in ("app.indexer", "php8.3"):
        assert f"shop_{name}.1" in (await shoal(f"service ps {name}")).out
        assert (await shoal(f"task explain {name}.1")).code == 0
    assert (
        await shoal("service update --detach --label-rm io.shoal.stack.compose-name shop_php8.3")
    ).code == 0


async def test_the_engine_api_and_stack_deploy_refuse_a_dot(shoal: Shell) -> None:
    Path("stack.yaml").write_text("services: {app.indexer: {image: v1}}")
    for line in (
        "stack deploy --resolve-image never -c stack.yaml shop",
        "service create --no-resolve-image -l com.docker.stack.namespace=shop --name shop_app.indexer v1",
    ):
        assert "valid as a DNS name component" in (await shoal(line)).err


@pytest.mark.parametrize("names", [("app", "app.db"), ("App.1", "app"), ("a..b",), ("a.",), ("web", "Web")])
async def test_ambiguous_names_are_refused_until_one_is_changed(shoal: Shell, names: tuple[str, ...]) -> None:
    write(*names)
    assert (await shoal("deploy --yes --resolve-image never")).code == 2
    assert not shoal.live.images()
    write("renamed", *names[1:])
    assert (await shoal("deploy --dry-run --resolve-image never")).code == 0


async def test_a_name_that_begins_a_deployed_one_is_refused(shoal: Shell) -> None:
    write("app.db")
    await shoal.deploy()
    write("app")
    assert "shop_app.db" in (await shoal("deploy --yes --resolve-image never")).err
    assert shoal.live.images().keys() == {"app.db"}


async def test_another_mistake_is_not_blamed_on_the_name(shoal: Shell) -> None:
    write(**{"app.db": {"image": "v1", "mem_limit": "1k"}})
    refused = await shoal("deploy --yes --resolve-image never")
    assert "memory" in refused.err
    assert "DNS" not in refused.err
