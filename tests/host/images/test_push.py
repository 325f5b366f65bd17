"""What a registry is given: an image that came from one stays what it was."""

import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.seams import SystemClock
from tests.host.images.archives import docker_archive
from tests.host.images.registries import RealRegistry, real_registry, upload
from tests.support.images import build_image
from tests.support.layers import make_image, make_tar, member
from worker.images.distribution.transport import HttpTransport
from worker.images.oci.digest import digest_of
from worker.images.store import ImageStore
from worker.images.transfer import push_stored

pytestmark = pytest.mark.host


@pytest.fixture
async def registry(tmp_path: Path) -> AsyncIterator[RealRegistry]:
    async with real_registry(tmp_path / "registry") as registry:
        yield registry


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[ImageStore]:
    store = ImageStore(tmp_path / "store", transport=HttpTransport("shoal-test"), clock=SystemClock())
    await store.open()
    yield store
    await store.close()


@pytest.mark.parametrize("how", ["gzip", "zstd", "none"])
async def test_a_pulled_image_keeps_its_digest(registry: RealRegistry, store: ImageStore, how: str) -> None:
    blobs = [make_tar(member(name, name.encode())) for name in ("one", "two")]
    made = make_image(blobs, how)
    digest = await upload(registry.host, "from/app", "1", made)
    await store.pull(f"{registry.host}/from/app:1")
    await store.tag(f"{registry.host}/from/app:1", f"{registry.host}/to/app:2")
    told: list[dict[str, Any]] = []
    pushed = await store.push(f"{registry.host}/to/app:2", progress=told.append)
    assert (pushed.digest, pushed.size) == (digest, len(made.manifest))
    assert (await store.resolve(f"{registry.host}/to/app:2")).descriptor.digest == digest
    assert f"{registry.host}/to/app@{digest}" in store.get(made.id).repo_digests
    last = {line["id"]: line["status"] for line in told}
    assert last == {digest_of(blob)[7:19]: "Mounted from from/app" for blob in made.blobs}
    told.clear()
    await store.push(f"{registry.host}/to/app:2", progress=told.append)
    assert {line["id"]: line["status"] for line in told} == dict.fromkeys(last, "Layer already exists")


async def test_layers_that_came_with_another_image(registry: RealRegistry, store: ImageStore) -> None:
    """Their blobs are packed otherwise than the manifest says, so the image goes out under a new one."""
    files = [make_tar(member("f", b"same"))]
    await upload(registry.host, "app", "gzip", make_image(files, "gzip"))
    digest = await upload(registry.host, "app", "zstd", make_image(files, "zstd"))
    await store.pull(f"{registry.host}/app:gzip")
    await store.pull(f"{registry.host}/app:zstd")
    pushed = await store.push(f"{registry.host}/app:zstd")
    assert pushed.digest != digest
    assert (await store.resolve(f"{registry.host}/app:zstd")).descriptor.digest == pushed.digest


async def test_a_loaded_image(registry: RealRegistry, store: ImageStore, tmp_path: Path) -> None:
    archive = build_image(tmp_path, f"{registry.host}/web:1", {"www/index.html": "hello"})

    async def body() -> AsyncIterator[bytes]:
        yield archive.read_bytes()

    (loaded,) = await store.load(body())
    pushed = await store.push(f"{registry.host}/web:1")
    await store.remove(loaded.id, force=True)
    image = await store.pull(f"{registry.host}/web:1")
    assert (image.id, image.repo_digests) == (loaded.id, (f"{registry.host}/web@{pushed.digest}",))


async def test_only_layers_that_the_registry_lacks_are_compressed(
    registry: RealRegistry, store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    base, own = (make_tar(member(name, name.encode())) for name in ("base", "own"))
    await upload(registry.host, "base", "1", make_image([base], "gzip"))
    await store.pull(f"{registry.host}/base:1")
    made = make_image([base, own], "none")

    async def body() -> AsyncIterator[bytes]:
        yield docker_archive(made, "built:1")

    await store.load(body())
    compressing = Mock(wraps=push_stored.compress)
    monkeypatch.setattr(push_stored, "compress", compressing)

    async def push(name: str) -> list[str]:
        told: list[dict[str, Any]] = []
        await store.tag("built:1", f"{registry.host}/{name}")
        await store.push(f"{registry.host}/{name}", progress=told.append)
        return list({line["id"]: line["status"] for line in told}.values())

    assert await push("app:1") == ["Mounted from base", "Pushed"]
    assert await push("app:2") == ["Layer already exists"] * 2
    assert await push("copy:1") == ["Mounted from app"] * 2
    assert compressing.call_count == 1
    shutil.rmtree(store.root.parent / "registry/data/docker")  # what was remembered is gone there
    assert await push("fresh:1") == ["Pushed"] * 2
    await store.prune(dangling=False)
    assert (await store.pull(f"{registry.host}/fresh:1")).id == made.id
