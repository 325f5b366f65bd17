"""What an image's name may stand for, and which names a prune leaves."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.errors import Conflict, InvalidArgument, NotFound
from tests.fakes.registry import FakeRegistry
from tests.host.images.archives import docker_archive
from tests.support.instant_clock import InstantClock
from tests.support.layers import make_image, make_tar, member
from worker.images.model import Image, ImageUser
from worker.images.oci.config import ImageConfig
from worker.images.oci.manifest import Manifest, decode_document
from worker.images.store import ImageStore
from worker.migrations.chain import migrate

pytestmark = pytest.mark.host
ONE, TWO = (
    make_image([make_tar(member("f", b"x"))], config=ImageConfig(created=f"2026-01-01T00:00:00.{n}Z"))
    for n in (1, 2)
)


async def load(store: ImageStore, archive: bytes) -> Image:
    async def body() -> AsyncIterator[bytes]:
        yield archive

    return (await store.load(body()))[0]


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[ImageStore]:
    store = ImageStore(tmp_path / "images", transport=FakeRegistry(), clock=InstantClock())
    await store.open()
    await load(store, docker_archive(ONE, "one:1"))
    await load(store, docker_archive(TWO, "two:1"))
    yield store
    await store.close()


@pytest.mark.parametrize("name", [ONE.id, ONE.id[:19], f"docker.io/library/{ONE.id}"])
async def test_no_tag_takes_the_place_of_an_id(store: ImageStore, name: str) -> None:
    with pytest.raises(InvalidArgument, match="ambiguous tag"):
        await store.tag("two:1", name)
    with pytest.raises(NotFound, match="can't be pulled"):
        await store.pull(name)
    assert (await load(store, docker_archive(TWO, name))).repo_tags == ("two:1",)


async def test_an_archive_cannot_claim_a_digest(store: ImageStore) -> None:
    loaded = await load(store, docker_archive(TWO, f"app:1@sha256:{'a' * 64}"))
    assert (loaded.repo_tags, loaded.repo_digests) == (("two:1", "app:1"), ())


async def test_such_tags_of_an_earlier_version_go(store: ImageStore, tmp_path: Path) -> None:
    records = json.loads((store.root / "images.json").read_text())
    records[1]["tags"] += [f"docker.io/library/{name}" for name in (ONE.id, ONE.id[:19], "sha256:v1")]
    (store.root / "images.json").write_text(json.dumps(records))
    migrate(tmp_path, tmp_path / "exec")
    await store.open()
    assert [store.get(name).id for name in (ONE.id, ONE.id[:19], "sha256:v1")] == [ONE.id, ONE.id, TWO.id]
    assert ONE.id not in store.get(TWO.id).repo_tags


async def test_filters_tell_images_of_one_second_apart(store: ImageStore) -> None:
    for name, value, found in (
        ("since", "one:1", TWO),
        ("before", "two:1", ONE),
        ("until", "1767225600.15", ONE),
    ):
        assert [image.id for image in store.list({name: [value]})] == [found.id]


@pytest.mark.parametrize(
    ("names", "left"),
    [
        (["b:1"], ("b:1",)),
        (["b:1", "c"], ("b:1", "c:latest")),
        ([ONE.id], ("one:1",)),
        ([""], ("one:1", "b:1", "c:latest")),
    ],
)
async def test_a_prune_leaves_the_tags_in_use(
    store: ImageStore, names: list[str], left: tuple[str, ...]
) -> None:
    for tag in ("b:1", "c"):
        await store.tag(ONE.id, tag)
    users = [ImageUser("container", ONE.id, running=True, name=name) for name in names]
    assert not (await store.prune(users=lambda: users)).steps
    await store.prune(users=lambda: users, dangling=False)
    assert [image.repo_tags for image in store.list()] == [left]


async def test_a_prune_spares_an_image_that_is_tagged_meanwhile(store: ImageStore) -> None:
    await store.tag(TWO.id, "one:1")  # which leaves the other dangling
    await asyncio.gather(store.tag(ONE.id, "saved:1"), store.prune())
    assert store.get("saved:1").id == ONE.id


async def test_removing_the_last_tag_spares_one_that_is_added_meanwhile(store: ImageStore) -> None:
    with pytest.raises(Conflict, match="another name"):
        await asyncio.gather(store.tag(ONE.id, "saved:1"), store.remove("one:1"))
    assert store.get(ONE.id).repo_tags == ("one:1", "saved:1")


async def test_a_cache_prune_spares_a_build_step_that_is_tagged_meanwhile(store: ImageStore) -> None:
    step = await store.assemble(ImageConfig(), store.get(ONE.id), step=True)
    await asyncio.gather(store.tag(step.id, "built:1"), store.forget_steps(()))
    assert store.get("built:1").id == step.id


async def test_an_image_without_layers(store: ImageStore) -> None:
    empty = make_image([])
    listed = json.dumps([{"Config": "config", "RepoTags": ["empty:1"], "Layers": None}]).encode()
    loaded = await load(store, make_tar(member("config", empty.config), member("manifest.json", listed)))
    assert (loaded.id, loaded.layers) == (empty.id, ())
    manifest = decode_document(json.dumps(json.loads(empty.manifest) | {"layers": None}).encode()).parsed
    assert isinstance(manifest, Manifest)
    assert (manifest.config.digest, manifest.layers) == (empty.id, [])
