"""Which image a task gets: tags that move, registries that are away, and the node's own logins."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from cluster.objects import Task
from cluster.protocol.registries import RegistryQuestion
from cluster.seams import SECOND, system_random
from cluster.spec import ContainerSpec, TaskSpec
from cluster.telemetry.tracing import Tracer
from cluster.values.logins import chained
from cluster.values.stack_label import STACK
from tests.fakes.private_registry import login as login_of
from tests.fakes.registry import FakeRegistry, FakeResponse, Registries
from tests.host.images.archives import docker_archive
from tests.support.instant_clock import InstantClock
from tests.support.layers import MadeImage, make_image, make_tar, member
from worker.agent.execution.task_images import TaskImages
from worker.agent.executor import TaskRejected
from worker.images.distribution import credential_helpers
from worker.images.errors import RegistryUnauthorized
from worker.images.oci.config import ImageConfig
from worker.images.store import ImageStore
from worker.images.transfer import tag_checks

pytestmark = pytest.mark.host
HOST = "registry.test"
NAME = f"{HOST}/shop/app:1"
V1, V2, V3 = (
    make_image([make_tar(member("v", b"%d" % n))], config=ImageConfig(created=f"2026-01-0{n}T00:00:00Z"))
    for n in (1, 2, 3)
)


@dataclass
class Node:
    store: ImageStore
    images: TaskImages
    clock: InstantClock
    network: Registries
    registry: FakeRegistry
    hub: FakeRegistry

    async def runs(self, name: str = NAME, stack: str = "", password: str = "") -> str:
        login = json.dumps({"username": "AWS", "password": password}).encode()
        task = Task(
            id="t",
            spec=TaskSpec(container_spec=ContainerSpec(image=name)),
            service_labels={STACK: stack},
            registry_auth=base64.urlsafe_b64encode(login).decode() if password else "",
        )
        return (await self.images.get(task, name)).id

    async def load(self, image: MadeImage, name: str) -> None:
        async def archive() -> AsyncIterator[bytes]:
            yield docker_archive(image, name)

        await self.store.load(archive())

    def asked(self) -> list[str]:
        """Return the methods of the requests for manifests since the last call."""
        sent, self.registry.requests = self.registry.requests, []
        return [each.method for each in sent if "/manifests/" in each.path]


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    registry, hub = FakeRegistry(HOST, "https"), FakeRegistry("registry-1.docker.io", "https")
    registry.put_image("shop/app", "1", V1)
    clock, network = InstantClock(), Registries(registry, hub)
    store = ImageStore(tmp_path / "store", transport=network, clock=clock)
    await store.open()
    images = TaskImages(store, Tracer(clock, system_random(), None), lambda: {"shop", "other"})
    yield Node(store, images, clock, network, registry, hub)
    await store.close()


async def test_tasks_follow_a_tag_and_share_the_requests(node: Node) -> None:
    assert await node.runs() == V1.id
    node.asked()
    assert await asyncio.gather(*(node.runs() for _ in range(8))) == [V1.id] * 8
    assert node.asked() == ["HEAD"]
    node.registry.put_image("shop/app", "1", V2)
    assert await asyncio.gather(*(node.runs() for _ in range(8))) == [V2.id] * 8
    assert node.asked().count("GET") == 1
    node.registry.put_image("shop/app", "1", V1)
    assert await node.runs() == V1.id


async def test_replicas_share_a_pull_that_outlives_the_first(node: Node) -> None:
    first, *others = (asyncio.create_task(node.runs()) for _ in range(6))
    await asyncio.sleep(0)
    first.cancel()
    assert await asyncio.gather(*others) == [V1.id] * 5
    assert node.asked() == ["GET"]
    assert node.images.digest(V1.id, NAME).startswith("sha256:")


async def test_replicas_share_a_failure(node: Node) -> None:
    await asyncio.gather(*(node.runs(f"{NAME}0") for _ in range(6)), return_exceptions=True)
    assert node.asked() == ["GET"]


async def test_a_team_gets_nothing_from_another_s_pull(node: Node) -> None:
    node.registry.login = ("AWS", "secret")
    pulls = node.runs(stack="shop", password="secret"), node.runs(stack="other")
    own, foreign = await asyncio.gather(*pulls, return_exceptions=True)
    assert own == V1.id
    assert "no credential" in str(foreign)


async def test_a_fallback_serves_when_the_first_login_is_refused(node: Node) -> None:
    node.registry.login = ("AWS", "secret")
    logins = [login_of("AWS", password, HOST) for password in ("expired", "secret")]
    answers = await node.store.ask_registries([RegistryQuestion(image=NAME, login=each) for each in logins])
    assert [(each.denied, bool(each.digest)) for each in answers] == [(True, False), (False, True)]
    assert set(node.asked()) == {"HEAD"}
    task = Task(
        id="t", spec=TaskSpec(container_spec=ContainerSpec(image=NAME)), registry_auth=chained(logins)
    )
    assert (await node.images.get(task, NAME)).id == V1.id
    node.registry.put_image("shop/app", "1", V2)
    assert (await node.images.get(task, NAME)).id == V2.id


async def test_ids_and_digests_are_not_asked_about(node: Node) -> None:
    (pinned,) = (await node.store.pull(NAME)).repo_digests
    node.asked()
    for name in (pinned, pinned.replace("@", ":1@"), V1.id, V1.id[7:19]):
        assert await node.runs(name) == V1.id
    assert (node.asked(), node.hub.requests) == ([], [])


async def test_docker_hub_is_asked_only_about_what_came_from_there(node: Node) -> None:
    node.hub.put_image("library/app", "latest", V3)
    await node.load(V1, "app:latest")
    assert await node.runs("app") == V1.id
    await node.store.pull(NAME)  # the digest of another registry changes nothing
    assert await node.runs("docker.io/library/app") == V1.id
    assert not node.hub.requests
    await node.store.pull("app")
    node.hub.put_image("library/app", "latest", V2)
    assert await node.runs("app") == V2.id


async def test_an_image_that_was_never_pushed_gives_way_to_a_newer_one_only(node: Node) -> None:
    await node.load(V2, NAME)
    assert await node.runs() == V2.id
    node.asked()
    assert await node.runs() == V2.id
    assert node.asked() == ["HEAD"]
    node.registry.put_image("shop/app", "1", V3)
    assert await node.runs() == V3.id


@pytest.mark.parametrize("status", [401, 403, 404, 429, 503])
async def test_the_nodes_image_serves_after_one_attempt(node: Node, status: int) -> None:
    await node.runs()
    node.asked()
    node.registry.fault = lambda _: FakeResponse(status)
    assert await node.runs() == V1.id
    assert (node.asked(), node.clock.slept) == (["HEAD"], [])
    node.registry.fault = None
    node.registry.put_image("shop/app", "1", V2)
    assert await node.runs() == V2.id


async def test_a_registry_without_head_and_one_that_goes_away_in_the_pull(node: Node) -> None:
    await node.runs()
    node.registry.put_image("shop/app", "1", V2)
    node.registry.fault = lambda request: FakeResponse(503) if "/blobs/" in request.path else None
    assert await node.runs() == V1.id
    node.registry.fault = lambda request: FakeResponse(405) if request.method == "HEAD" else None
    assert await node.runs() == V2.id


async def test_a_silent_registry_delays_one_task(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await node.runs()
    sent = []

    @asynccontextmanager
    async def silent(method: str, *_: Any, **__: Any) -> AsyncIterator[None]:
        sent.append(method)
        yield await asyncio.Future()

    with monkeypatch.context() as patch:
        patch.setattr(tag_checks, "_TIMEOUT_SECONDS", 0.01)
        patch.setattr(node.network, "request", silent)
        assert [await node.runs() for _ in range(3)] == [V1.id] * 3
    assert sent == ["HEAD"]
    node.registry.put_image("shop/app", "1", V2)
    await node.clock.sleep(31 * SECOND)
    assert await node.runs() == V2.id


def helper(folder: Path, script: str) -> str:
    program = folder / "docker-credential-test"
    program.write_text(f"#!/bin/sh\ncd {folder}\n{script}\n")
    program.chmod(0o755)
    return str(program)


def issue(node: Node, folder: Path, token: str) -> None:
    """Let the registry take this token only, and the helper give it."""
    node.registry.login = ("AWS", token)
    helper(folder, f"""echo "$1 $(cat)" >> asked; echo '{{"Username": "AWS", "Secret": "{token}"}}'""")


async def test_a_helper_stands_in_for_missing_and_expired_credentials(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    node.store.helpers.configure({HOST: "test"}, {})
    issue(node, tmp_path, "monday")
    assert await node.runs(password="monday") == V1.id
    assert not (tmp_path / "asked").exists()
    issue(node, tmp_path, "tuesday")
    node.registry.put_image("shop/app", "1", V2)
    assert await node.runs(password="monday") == V2.id
    issue(node, tmp_path, "wednesday")
    node.registry.put_image("shop/app", "1", V3)
    assert (await node.store.pull(NAME)).id == V3.id  # as `docker pull` and a build do
    assert set((tmp_path / "asked").read_text().splitlines()) == {f"get {HOST}"}
    node.hub.put_image("library/app", "1", V1)
    node.hub.login = node.registry.login
    with pytest.raises(RegistryUnauthorized):
        await node.store.pull("app:1")
    node.store.helpers.configure({"docker.io": "test"}, {})
    await node.store.pull("app:1")
    assert (tmp_path / "asked").read_text().endswith("get https://index.docker.io/v1/\n")


async def test_a_team_has_the_nodes_login_only_where_it_is_granted(node: Node, tmp_path: Path) -> None:
    node.store.helpers.configure({HOST: helper(tmp_path, "")}, {"shop": f"{HOST}/shop"})
    issue(node, tmp_path, "secret")
    node.registry.put_image("shopping/app", "1", V2)
    for _ in ("before the node has them", "after"):
        for name, stack in ((NAME, "other"), (f"{HOST}/shopping/app:1", "shop")):
            with pytest.raises(TaskRejected, match="no credential"):
                await node.runs(name, stack)
        assert await node.runs(stack="shop") == V1.id
        assert await node.runs(f"{HOST}/shopping/app:1", "of_no_team") == V2.id
    with pytest.raises(RegistryUnauthorized):
        await node.store.resolve(NAME)


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("echo credentials not found in native keychain; exit 1", "not found in native keychain"),
        ("""echo '{"Secret": "hush"'""", "not JSON"),
        ("""echo '{"Secret": "hush"}'; exit 3""", "status 3"),
        ("exec sleep 600", "no answer in|timed out"),
    ],
)
async def test_a_helper_that_fails(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, said: str
) -> None:
    if "sleep" in script:
        monkeypatch.setattr(credential_helpers, "_TIMEOUT_SECONDS", 0.05)
    node.store.helpers.configure({HOST: helper(tmp_path, script)}, {})
    node.registry.login = ("AWS", "secret")
    with pytest.raises(TaskRejected, match=f"docker-credential-test gave no login: .*({said})") as refused:
        await node.runs()
    assert "hush" not in str(refused.value)
    node.registry.login = None
    assert await node.runs() == V1.id
