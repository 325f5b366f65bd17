"""A command that is given one environment changes no other environment."""

import asyncio
import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict
from cluster.objects import Secret, Service, Stack
from cluster.objects.stacks.project import ProjectIdentity
from shoal.cli.session import ProjectChoice, Session
from shoal.client.engine.requests import Engine
from tests.compatibility.routes import node_app, routes_of
from tests.unit.deployments.command_line import Shell

SHOP = """
name: shop
x-shoal: {environments: {production: {}, staging: {}, qa: {stack: trial}, pr-*: {}}}
services:
  web: {image: "v1:1", secrets: [key], configs: [key]}
secrets: {key: {environment: KEY}}
configs: {key: {content: text}}
"""
STACKS = {"production": "shop", "staging": "shop-staging", "pr-1": "shop-pr-1"}
DEPLOY = "deploy --yes --resolve-image never"
CREATE = "service create -d --no-resolve-image"
CHANGES = """\
restore volume {stack}_data
restore volume other --as {stack}_data
restore stack {stack}
restore set-aside {stack}_data 1
stack rm {stack}
stack deploy -c plain.yml --resolve-image never {stack}
service scale -d {stack}_web=2
service update -d --force {service}
service rm {service:.10}
volume rm {stack}_data
volume import {stack}_data plain.yml
volume abandon {stack}_data
secret rm {secret}
secret create {stack}_new plain.yml
network rm {stack}_default
exec {stack}_web.1 true
exec {task} true
run {stack}_web true
cp plain.yml {stack}_web:/tmp
{create} --name x --mount source={stack}_data,target=/data v1:1
{create} --name x --label com.docker.stack.namespace={stack} v1:1"""
OF_NO_ENVIRONMENT = re.compile(
    r"/nodes/.*|/swarm/(init|join|unlock|update)|/images/(create|load)|"
    r"/shoal/((users|ingress|notifications|web).*"
    r"|backup(/runs|/setup|/list|/dump|/accept|/pin|/passphrase)?"
    r"|cluster/(backup|finalize)|(rollback/)?plan|networks/rotate-keys"
    r"|certificates/retry|volumes/\{\}/verify|stacks/\{\}/verdict)"
)


@pytest.fixture
async def shoal(live, tmp_path, monkeypatch, capsys):
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)
    get, no_volumes = Engine.get, {"Volumes": [], "Warnings": []}
    monkeypatch.setattr(  # shoald has this route, not the manager
        Engine,
        "get",
        lambda self, path, **q: no_volumes if path == "/shoal/local-volumes" else get(self, path, **q),
    )
    Path("compose.yml").write_text(SHOP)
    Path("plain.yml").write_text('services: {web: {image: "v1:1"}}')
    shell = Shell(live, monkeypatch, capsys)
    for name in STACKS:
        await allowed(shell, name, DEPLOY)
    return shell


async def allowed(shoal, environment, line):
    ended = await shoal(line, SHOAL_ENVIRONMENT=environment)
    assert ended.code == 0, (line, ended.err)


async def refused(shoal, environment, line, owner):
    ended = await shoal(line, SHOAL_ENVIRONMENT=environment)
    assert ended.code, line
    assert f"of environment {owner}. If you mean that" in ended.err, line
    return ended.err


async def test_commands_stop_at_another_environment(shoal, live):
    before = {each.id: each.spec for each in live.view.all(Service)}
    for given, owner in (("staging", "production"), ("prod", "staging"), ("pr-12", "pr-1")):
        stack = STACKS[owner]
        service = live.view.by_name(Service, f"{stack}_web").id
        secret = live.view.by_name(Secret, f"{stack}_key").id
        task = next(iter(live.view.tasks_of_service(service))).id
        lines = CHANGES.format(stack=stack, service=service, secret=secret, task=task, create=CREATE)
        for line in lines.splitlines():
            await refused(shoal, given, line, owner)
    await refused(shoal, "qa", "restore volume shop_qatar", "production")
    await refused(shoal, "staging", "restore stack trial", "qa")
    await refused(shoal, "staging", "restore volume shop-pr-7_data", "pr-7")
    assert before == {each.id: each.spec for each in live.view.all(Service)}


async def test_two_flags_may_not_name_different_environments(shoal):
    for line in ("-e staging env set -e production WRONG=1", "env set -e staging -e production WRONG=1"):
        ended = await shoal(line)
        assert ended.code
        assert "two environments, staging and production" in ended.err
    await allowed(shoal, "staging", "-e production env set -e production RIGHT=1")
    assert (await shoal("env ls -e production")).out.split() == ["NAME", "STACK", "RIGHT", "shop"]


async def test_reading_and_what_is_no_other_environments_stay_allowed(shoal, live):
    for line in (
        "service inspect shop_web",
        "plan service scale shop_web=2",
        "service scale -d shop-staging_web=2",
        "stack deploy -c plain.yml --resolve-image never shop-tools",
        f"{CREATE} --name reader --mount source=shop_data,target=/data,readonly v1:1",
        "service rm reader",
        "secret create shop_key_staging plain.yml",
        "stack rm shop-staging",
    ):
        await allowed(shoal, "staging", line)
    line = "service scale -d shop_web=3"
    advice = (await refused(shoal, "staging", line, "production")).split("`")[1]
    await allowed(shoal, "staging", f"{advice} {line}")
    assert live.view.by_name(Service, "shop_web").spec.mode.replicated.replicas == 3


async def test_other_folders_and_files_are_no_way_around(shoal, live, tmp_path, monkeypatch):
    Path("compose.yml").write_text(SHOP.replace("staging: {}", "staging: {stack: shop}"))
    await refused(shoal, "staging", "stack rm shop", "production")
    monkeypatch.chdir(tmp_path)
    assert (await shoal("-e staging stack rm shop")).code
    Path("compose.yml").write_text("name: blog\nservices: {}")
    await refused(shoal, "staging", "stack rm shop", "production")
    unrecorded = replace(live.view.get(Stack, "shop"), project=ProjectIdentity(), environment="")
    await live.store.update(lambda tx: tx.update(unrecorded))
    await refused(shoal, "staging", "stack rm shop", "production")
    assert live.view.by_name(Service, "shop_web")


async def test_a_volume_belongs_to_the_environments_that_mount_it(shoal):
    mount = "--mount-add source=uploads,target=/data"
    await allowed(shoal, "production", f"service update -d {mount} shop_web")
    await refused(shoal, "staging", "restore volume uploads", "production")
    await refused(shoal, "staging", f"service update -d {mount} shop-staging_web", "production")
    await allowed(shoal, "staging", f"service update -d {mount},readonly shop-staging_web")
    await allowed(shoal, "production", "service update -d --force shop_web")
    assert "without -e" in await refused(shoal, "staging", "restore stack shop-staging", "production")


async def test_every_writing_route_is_refused_unless_it_is_of_no_environment(shoal, live, monkeypatch):
    engine = Session(f"tcp://127.0.0.1:{live.api.client.port}", project=ProjectChoice("staging")).engine
    get, of_the_node = engine.get, {"/shoal/backup/restore": {"Subject": "stack shop"}}
    monkeypatch.setattr(engine, "get", lambda path, **query: of_the_node.get(path) or get(path, **query))
    names = dict.fromkeys(("stacks", "builds", "quotas"), "shop")
    names |= {"secrets": "shop_key", "configs": "shop_key", "networks": "shop_default"}
    body = {"Name": "shop_new", "TaskTemplate": {}, "Purpose": "exec", "Target": "shop_web", "Container": "c"}
    body |= {"Writes": [{"ID": "shop_web"}], "Secrets": [{"Name": "shop_key"}]}
    routes = {each.split()[1] for each in routes_of(node_app()) if not each.startswith(("GET", "HEAD"))}
    assert len(routes) > 80

    def passes(route):
        path = route.replace("{}", names.get(route.partition("/{}")[0].rpartition("/")[2], "shop_web"))
        try:
            engine.check_write(path, {"force": True}, body)
        except Conflict:
            return False
        return True

    async with live.ticking():
        passed = await asyncio.to_thread(set, filter(passes, (*routes, "/shoal/of-a-later-release")))
    assert passed == set(filter(OF_NO_ENVIRONMENT.fullmatch, routes))
