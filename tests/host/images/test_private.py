"""An image that a node pulled with one team's credentials is not another team's to use."""

import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cluster.objects import Task, TaskStatus
from cluster.seams import system_random
from cluster.spec import ContainerSpec, TaskSpec
from cluster.telemetry.tracing import Tracer
from cluster.values.stack_label import STACK
from tests.fakes.registry import FakeRegistry, FakeResponse
from tests.host.images.archives import docker_archive
from tests.support.instant_clock import InstantClock
from tests.support.layers import make_image, make_tar, member
from worker.agent.execution.task_images import TaskImages
from worker.agent.executor import TaskRejected
from worker.agent.state import AgentState
from worker.images.distribution.auth import RegistryAuth
from worker.images.store import ImageStore
from worker.migrations.chain import migrate

pytestmark = pytest.mark.host
CATALOG = "images/images.json"
NAME = "127.0.0.1:5000/b/app:1"
MADE = make_image([make_tar(member("marker", b"of b"))], "gzip")


def task(stack: str, password: str = "", image: str = NAME) -> Task:
    login = json.dumps({"username": "bob", "password": password}).encode()
    return Task(
        id="t",
        spec=TaskSpec(container_spec=ContainerSpec(image=image)),
        service_labels={STACK: stack},
        registry_auth=base64.urlsafe_b64encode(login).decode() if password else "",
    )


@pytest.fixture
def registry() -> FakeRegistry:
    made = FakeRegistry(login=("bob", "right"))
    for blob in (MADE.config, *MADE.blobs):
        made.put_blob(blob)
    made.put_manifest("b/app", "1", MADE.manifest)
    return made


@asynccontextmanager
async def node(root: Path, registry: FakeRegistry) -> AsyncIterator[tuple[ImageStore, TaskImages]]:
    """One run of a node, on which the stacks a and b are teams'."""
    clock = InstantClock()
    store = ImageStore(root / "images", transport=registry, clock=clock)
    await store.open()
    try:
        yield store, TaskImages(store, Tracer(clock, system_random(), None), lambda: {"a", "b"})
    finally:
        await store.close()


def go_away(registry: FakeRegistry) -> None:
    registry.fault = lambda _: FakeResponse(503)


async def refusal(images: TaskImages, asking: Task, name: str = NAME) -> str:
    with pytest.raises(TaskRejected) as refused:
        await images.get(asking, name)
    return str(refused.value)


async def test_another_team_is_refused_as_if_it_were_not_there(
    tmp_path: Path, registry: FakeRegistry
) -> None:
    others = (task("a"), task("a", "wrong"), task("a", image="busybox"))  # the last one mounts it
    async with node(tmp_path, registry) as (_, images):
        before = [await refusal(images, each) for each in others]
        assert (await images.get(task("b", "right"), NAME)).id == MADE.id
        assert [await refusal(images, each) for each in others] == before
    async with node(tmp_path, registry) as (store, images):  # after a restart
        assert [await refusal(images, each) for each in others] == before
        for name in (MADE.id, MADE.id[7:19], *store.get(NAME).repo_digests):
            assert "No such image" in await refusal(images, task("a"), name)
        go_away(registry)
        for stack in ("b", "of_no_team", ""):
            assert (await images.get(task(stack), NAME)).id == MADE.id


async def test_a_team_whose_credentials_work_has_it_from_then_on(
    tmp_path: Path, registry: FakeRegistry
) -> None:
    async with node(tmp_path, registry) as (store, images):
        await store.pull(NAME, auth=RegistryAuth("bob", "right"))  # as by `docker pull`
        assert "no credential" in await refusal(images, task("a"))
        await images.get(task("a", "right"), NAME)
    go_away(registry)
    async with node(tmp_path, registry) as (_, images):
        assert (await images.get(task("a"), NAME)).id == MADE.id
        assert "No such image" in await refusal(images, task("b", "right"))


@pytest.mark.parametrize("how", ["loaded", "pulled"])
@pytest.mark.parametrize("first", [True, False])
async def test_what_came_without_credentials_is_everybodys(
    tmp_path: Path, registry: FakeRegistry, how: str, first: bool
) -> None:
    async def archive() -> AsyncIterator[bytes]:
        yield docker_archive(MADE, NAME)

    async with node(tmp_path, registry) as (store, images):
        for openly in (first, not first):
            registry.login = None if openly else ("bob", "right")
            if not openly:
                await store.pull(NAME, auth=RegistryAuth("bob", "right"), stack="b")
            else:
                await (store.load(archive()) if how == "loaded" else store.pull(NAME))
        go_away(registry)
        assert (await images.get(task("a"), NAME)).id == MADE.id


async def test_an_expired_credential_does_not_keep_a_public_image_away(
    tmp_path: Path, registry: FakeRegistry
) -> None:
    registry.token_auth = True
    async with node(tmp_path, registry) as (store, images):
        assert "credential was refused" in await refusal(images, task("b", "expired"))
        registry.login = None
        registry.fault = lambda asked: FakeResponse(401) if "account=bob" in asked.url else None
        assert (await images.get(task("b", "expired"), NAME)).id == MADE.id
        assert not store.get(NAME).private_to


async def test_a_manifest_that_only_names_the_image_gives_it_to_nobody(
    tmp_path: Path, registry: FakeRegistry
) -> None:
    async with node(tmp_path, registry) as (store, images):
        await images.get(task("b", "right"), NAME)
        registry.login = None
        registry.blobs.clear()
        registry.put_manifest("a/app", "1", MADE.manifest)
        assert "No such image" in await refusal(images, task("a"), "127.0.0.1:5000/a/app:1")
        assert store.get(NAME).private_to == ("b",)


async def upgrade_with_an_old_pull(root: Path, registry: FakeRegistry, *running: Task) -> None:
    """Leave the image as 0.2.0 does, which noted no login, and start today's version on that."""
    async with node(root, registry) as (store, _):
        await store.pull(NAME, auth=RegistryAuth("bob", "right"))
    (record,) = json.loads((root / CATALOG).read_text())
    (root / CATALOG).write_text(json.dumps([record | {"private_to": None}]))
    state = AgentState(root / "swarm/worker")
    state.open()
    for each in running:
        state.save(each, TaskStatus())
    state.close()
    migrate(root, root / "exec")


async def test_an_old_pull_stays_with_the_stacks_that_run_it(tmp_path: Path, registry: FakeRegistry) -> None:
    await upgrade_with_an_old_pull(tmp_path, registry, task("b"))
    async with node(tmp_path, registry) as (_, images):
        assert "No such image" in await refusal(images, task("a"))
        go_away(registry)
        for stack in ("b", "of_no_team"):
            assert (await images.get(task(stack), NAME)).id == MADE.id


async def test_the_registry_is_asked_once_about_an_old_pull(tmp_path: Path, registry: FakeRegistry) -> None:
    await upgrade_with_an_old_pull(tmp_path, registry)
    registry.login = None
    async with node(tmp_path, registry) as (_, images):
        await images.get(task("a"), NAME)
    migrate(tmp_path, tmp_path / "exec")
    go_away(registry)
    async with node(tmp_path, registry) as (_, images):
        assert (await images.get(task("b"), NAME)).id == MADE.id


@pytest.mark.parametrize("how", ["loaded", "pulled by 0.5.0"])
async def test_an_upgrade_leaves_open_what_surely_came_without_a_login(
    tmp_path: Path, registry: FakeRegistry, how: str
) -> None:
    async def archive() -> AsyncIterator[bytes]:
        yield docker_archive(MADE, NAME)

    registry.login = None
    async with node(tmp_path, registry) as (store, _):
        await (store.load(archive()) if how == "loaded" else store.pull(NAME))
    if how != "loaded":
        (tmp_path / "memory-reserve-default").touch()
    migrate(tmp_path, tmp_path / "exec")
    go_away(registry)
    async with node(tmp_path, registry) as (_, images):
        assert (await images.get(task("a"), NAME)).id == MADE.id
