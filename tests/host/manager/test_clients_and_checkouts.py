"""Seeded sequences of clients and checkouts lose no guard, variable, file or working login unasked.

The clients are the real ones, docker's too. The API and the controllers run in this process, with simulated
nodes and a simulated registry.
"""

import asyncio
import os
import random
import re
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.api.spec_json import spec_json
from cluster.extensions.storage.data import GUARD
from cluster.inputs.specs import environment_of, files_of
from cluster.objects import Config, Secret
from cluster.spec import SecretReference
from cluster.values.stack_label import STACK
from manager.stacks.records import read_stack
from shoal.client import Client
from tests.fakes.private_registry import HOST, log_in
from tests.host.manager.checkouts import Checkout, Repository
from tests.unit.deployments.command_line import Ended, Shell
from tests.unit.deployments.live import Live, live_cluster
from tests.unit.deployments.stack_data import change

pytestmark = pytest.mark.host

DEPLOY = "deploy --yes --resolve-image never"
STACK_DEPLOY = "stack deploy -c compose.yml --detach --prune --with-registry-auth --resolve-image never shop"
MISSING_FILE = re.compile(r"(\.env|key\.txt).*no such file", re.IGNORECASE)


@asynccontextmanager
async def daemon_before(live: Live) -> AsyncIterator[str]:
    """Yield a DOCKER_HOST. It answers the two questions that shoald would, and forwards the rest."""

    async def handle(request: web.BaseRequest) -> web.Response:
        path = re.sub(r"^/v[\d.]+", "", request.path_qs)
        if path in ("/_ping", "/info"):
            swarm = {"LocalNodeState": "active", "ControlAvailable": True}
            return web.json_response({"Swarm": swarm}, headers={"Api-Version": "1.47"})
        answer = await live.api.client.request(
            request.method, path, data=await request.read(), headers=request.headers
        )
        return web.Response(status=answer.status, body=await answer.read(), content_type=answer.content_type)

    async with RawTestServer(handle) as server:
        yield f"tcp://127.0.0.1:{server.port}"


def possessions(live: Live) -> Iterator[str]:
    """Yield everything that the stack must not lose."""
    stack = read_stack(live.view, "shop")
    yield f"defaults {stack.defaults}"
    yield from (f"kept value {name}={value}" for name, value in stack.variables.items())
    if live.api.manager.registry.can_pull(live.service("web")):
        yield "a working login"
    for name in ("web", "db"):
        spec = live.service(name).spec
        yield f"{name}: guard {GUARD.get(spec.labels)}"
        yield f"{name}: after a failure, {spec.update_config.failure_action}"
        yield from (f"{name}: variable {entry}" for entry in environment_of(spec).values())
        yield from (f"{name}: {mount.source} at {mount.target}" for mount in spec.task_template.mounts)
        for path, file in files_of(spec).items():
            key = (Secret, file.secret_id) if isinstance(file, SecretReference) else (Config, file.config_id)
            yield f"{name}: file {path} has {live.view.get(*key).spec.data}"


class Sequence:
    """Every client meets every checkout once, in a seeded order and between changes of the project."""

    def __init__(self, seed: int, shoal: Shell, docker_host: str, root: Path) -> None:
        self.rng, self.shoal, self.live = random.Random(seed), shoal, shoal.live
        self.docker_host, self.root = docker_host, root
        self.registry = self.live.api.manager.registry
        self.registry.accounts = {"owner"}
        self.step = 0
        self.repository = Repository(root, self._pushed_image(), requires_ignored_files=seed % 2 == 1)
        self.deleted: set[str] = set()
        """The owner has asked for the loss of whatever has one of these names."""

    async def run(self) -> None:
        await self._deploy_from_laptop()
        assert {"defaults safe", "db: guard True", "a working login"} <= set(possessions(self.live))
        with_files = (self.shoal_deploy, self.shoal_stack_deploy, self.docker_stack_deploy)
        others = (self.docker_service_update, self.library_update, self.library_deploy, self.roll_back)
        edits = (self.add_inputs, self.add_inputs, self.delete_inputs, self.keep_values)
        steps = [(client, checkout) for client in with_files for checkout in Checkout]
        steps += [(action, Checkout.COMPLETE) for action in (*others, *edits)]
        self.rng.shuffle(steps)
        story = []
        for self.step, (action, checkout) in enumerate(steps, 1):
            account = self.rng.choice(["owner", "stranger", f"job{self.step}"])
            story.append(f"{action.__name__}: {checkout}, as {account}")
            before = set(possessions(self.live))
            if self.rng.random() < 0.3:
                self.repository.commit(self._pushed_image())
            os.chdir(self.repository.check_out(checkout))
            log_in(self.root / "docker", account)
            self.registry.accounts = {"owner", f"job{self.step}"}
            await action()
            self.registry.accounts = {"owner"}  # a job's token ends with the job
            await self._settle()
            lost = before - set(possessions(self.live))
            assert not {each for each in lost if not self._was_deleted(each)}, "\n".join(story)
        self.step += 1
        self.repository.commit(image := self._pushed_image())
        await self._deploy_from_laptop()
        assert self.live.images() == {"web": {image}, "db": {"pg:1"}}
        await self._lose_the_service_in_a_clone()

    async def _lose_the_service_in_a_clone(self) -> None:
        """`down` loses nothing. After a rename, no service has the files to keep, so a clone must stop."""
        os.chdir(self.repository.check_out(Checkout.SHALLOW))
        file = Path("compose.yml")
        if "env_file" in file.read_text():
            file.write_text(file.read_text().replace("  web:", "  app:"))
        else:
            before = set(possessions(self.live))
            assert (await self._taking_over("compose down")).code == 0
            await self.shoal_deploy()
            if not self.live.images():  # refused for the password, as it is without `down`
                await self._deploy_from_laptop()
            assert before <= set(possessions(self.live))
            return
        ended = await self._taking_over(f"{DEPLOY} --prune")
        assert ended.code == 1
        assert "/uploads/first" in ended.err

    # --- clients ------------------------------------------------------------------------------------------

    async def shoal_deploy(self) -> None:
        ended = await self._taking_over(DEPLOY)
        has_password = Path(".env").exists() or "PASSWORD" in read_stack(self.live.view, "shop").variables
        assert ended.code == 0 or (not has_password and "PASSWORD" in ended.err), ended.err

    async def shoal_stack_deploy(self) -> None:
        ended = await self.shoal(STACK_DEPLOY)
        assert ended.code == 0 or MISSING_FILE.search(ended.err), ended.err

    async def docker_stack_deploy(self) -> None:
        ended = await self._docker(STACK_DEPLOY)
        assert ended.code == 0 or MISSING_FILE.search(ended.err), ended.err

    async def docker_service_update(self) -> None:
        for flags in (f"--label-rm {GUARD.label} shop_db", "--force --with-registry-auth shop_web"):
            ended = await self._docker(f"service update --detach --no-resolve-image {flags}")
            assert ended.code == 0, ended.err

    async def library_update(self) -> None:
        await self._library(
            lambda client: client.update_service("shop_db", lambda spec: spec | {"Labels": {}})
        )

    async def library_deploy(self) -> None:
        """Deploy a spec that knows nothing of Shoal's labels and defaults."""
        template = spec_json(self.live.service("db").spec)["TaskTemplate"]
        spec = {"Name": "shop_db", "Labels": {STACK: "shop"}, "TaskTemplate": template}
        wanted = {"Services": [{"Spec": spec}], "Partial": True}
        await self._library(lambda client: client.deploy_stack("shop", wanted, resolve_image=False))

    async def roll_back(self) -> None:
        """Take back a release that changed only the image."""
        for _ in range(2):
            self.repository.commit(self._pushed_image())
            await self._deploy_from_laptop()
        ended = await self.shoal("rollback --yes")
        assert ended.code == 0, ended.err

    # --- the owner's changes ------------------------------------------------------------------------------

    async def add_inputs(self) -> None:
        name = f"ADDED_{self.step:02}"
        self.repository.append(".env", f"{name}=1")
        self.repository.append(f"uploads/{name}", "another picture")
        await self._deploy_from_laptop()
        assert f"/uploads/{name}" in files_of(self.live.service("web").spec)

    async def delete_inputs(self) -> None:
        values = Path(".env").read_text()
        await self.add_inputs()
        self.deleted.add(name := f"ADDED_{self.step:02}")
        Path(".env").write_text(values)
        Path("uploads", name).unlink()
        await self._deploy_from_laptop()
        assert not list(filter(self._was_deleted, possessions(self.live)))

    async def keep_values(self) -> None:
        await self._deploy_from_laptop()
        values = self.rng.choice(["BANNER=hello", "BANNER=hello PASSWORD=hush MODE=live"])
        assert (await self.shoal(f"env set {values}")).code == 0

    # --- means --------------------------------------------------------------------------------------------

    def _was_deleted(self, possession: str) -> bool:
        return any(name in possession for name in self.deleted)

    def _pushed_image(self) -> str:
        self.registry.push(image := f"{HOST}/web:{len(self.registry.tags)}")
        return image

    async def _deploy_from_laptop(self) -> None:
        os.chdir(self.repository.laptop)
        ended = await self._taking_over(DEPLOY)
        assert ended.code == 0, ended.err

    async def _taking_over(self, line: str) -> Ended:
        ended = await self.shoal(line)
        return await self.shoal(f"{line} --take-over") if ended.code and "--take-over" in ended.err else ended

    async def _docker(self, line: str) -> Ended:
        environment = os.environ | {"DOCKER_HOST": self.docker_host}
        command = ["docker", *line.split()]
        done = await asyncio.to_thread(
            subprocess.run, command, env=environment, capture_output=True, text=True
        )
        return Ended(done.returncode, done.stdout, done.stderr)

    async def _library(self, call) -> None:
        with Client(self.shoal.host) as client:
            async with self.live.ticking():
                await asyncio.to_thread(call, client)

    async def _settle(self) -> None:
        await self.live.run(8)
        for deployment in self.live.view.active_deployments():
            await self.live.ended({"Number": deployment.number})
        assert self.live.images().keys() == {"web", "db"}


@pytest.fixture
async def sequence(seed, tmp_path, monkeypatch, capsys) -> AsyncIterator[Sequence]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", log_in(tmp_path / "docker", "owner"))
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)  # virtual time outruns renewals
    async with live_cluster() as live, daemon_before(live) as docker_host:
        yield Sequence(seed, Shell(live, monkeypatch, capsys), docker_host, tmp_path)


@pytest.mark.parametrize("seed", [1, 2])
async def test_no_sequence_loses_anything(sequence: Sequence) -> None:
    await sequence.run()


@pytest.mark.parametrize("seed", range(3, 31))
async def test_no_further_sequence_loses_anything(sequence: Sequence) -> None:
    await sequence.run()


REDIS = """
services:
  db:
    image: v1:${TAG:-1}
    command: redis-server --requirepass "${PW}"
    environment: {URL: "redis://${U:-app}:${PW}@b/${REL:-0}"}
    volumes: ["data:/data"]
volumes: {data: {}}
"""


@pytest.mark.parametrize("seed", [0])
async def test_docker_may_change_a_value_but_not_lose_it(sequence: Sequence, monkeypatch) -> None:
    async def deploy(text: str = REDIS, **variables: str) -> Ended:
        Path("compose.yml").write_text(text)
        with monkeypatch.context() as patch:
            for name, value in variables.items():
                patch.setenv(name, value)
            ended = await sequence._docker(STACK_DEPLOY)
        await sequence.live.run(8)
        return ended

    os.chdir(sequence.repository.laptop)
    Path("compose.yml").write_text(REDIS)
    Path(".env").write_text("PW=hush\nTAG=2")
    await sequence._deploy_from_laptop()
    assert "keeps its command, environment.URL, image" in (await deploy()).err
    assert "would lose" in (await deploy(REL="1")).err
    edits = [REDIS.replace(word, f"{word} --maxmemory 50mb") for word in ("redis-server", '"${PW}"')]
    for edited in edits:
        refused = await deploy(edited)
        assert refused.code
        assert "`export PW=VALUE TAG=VALUE`" in refused.err
    changed = await deploy(edits[1], PW="new", TAG="3")
    assert changed.code == 0
    assert "lack" not in changed.err, changed.err
    reworded = edits[1].replace("--requirepass", "--masterauth")
    await deploy(reworded, PW="new", TAG="3")
    assert "keeps its command" in (await deploy(reworded, TAG="3")).err
    Path("compose.yml").write_text(edits[1])
    await sequence._deploy_from_laptop()  # U and REL have always had their defaults

    task = sequence.live.view.tasks_of_service(sequence.live.service("db").id)[0]
    await change(sequence.live, task.node_id, local_volumes={"shop_data": 1})
    assert (await sequence._docker("stack rm shop")).code == 0
    await sequence.live.run(30)
    assert read_stack(sequence.live.view, "shop").inputs
    for text in (REDIS.replace("db:", "renamed:"), REDIS):
        refused = await deploy(text, PW="hush")
        assert refused.code
        assert "unset on this client: TAG." in refused.err, refused.err
    assert "would lose values in command" in (await deploy()).err
    (label,) = re.findall("write `(.*?)`", refused.err)
    allowed = await deploy(
        REDIS.replace("db:", f"db:\n    deploy:\n      labels:\n        {label}"), PW="hush"
    )
    assert allowed.code == 0, allowed.err
