"""The API of images over a real store: manifests, platforms, origins and attestations."""

import io
import json
import random
import tarfile
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from cluster.api.operations import OPERATIONS
from tests.fakes.engine import EngineRuntime, fake_engine
from tests.fakes.registry import FakeRegistry, FakeResponse
from tests.host.images.archives import docker_archive
from tests.support.instant_clock import InstantClock
from tests.support.layers import MadeImage, make_image, make_tar, member
from worker.api.http import errors_middleware
from worker.api.image import images
from worker.images.distribution.search import split_term
from worker.images.oci.config import ImageConfig
from worker.images.oci.digest import digest_of, hex_of
from worker.images.oci.manifest import OCI_CONFIG, OCI_INDEX, OCI_MANIFEST
from worker.images.store import ImageStore

pytestmark = pytest.mark.host
AMD64 = json.dumps({"os": "linux", "architecture": "amd64"})
ARM64 = json.dumps({"os": "linux", "architecture": "arm64"})
S390X = json.dumps({"os": "linux", "architecture": "s390x"})
PROVENANCE = "https://slsa.dev/provenance/v1"
STATEMENT = b'{"_type":"https://in-toto.io/Statement/v1","predicateType":"%s"}' % PROVENANCE.encode()


class Node(NamedTuple):
    """The API, and the registry behind it."""

    client: TestClient[web.Request, web.Application]
    registry: FakeRegistry
    store: ImageStore

    async def __call__(self, path: str, **query: Any) -> Any:
        async with self.client.get(path, params=query) as answer:
            assert answer.status == 200, await answer.text()
            return await answer.json()

    async def load(self, archive: bytes, *platforms: str) -> list[dict[str, Any]]:
        async with self.client.post(
            "/v1.55/images/load", data=archive, params=[("platform", each) for each in platforms]
        ) as answer:
            return [json.loads(line) for line in (await answer.text()).splitlines()]


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    clock, registry = InstantClock(), FakeRegistry()
    store = ImageStore(tmp_path / "store", transport=registry, clock=clock, random=random.Random(1))
    await store.open()
    runtime = EngineRuntime(clock)
    engine = replace(fake_engine(tmp_path, clock, runtime), images=store)
    app = web.Application(middlewares=[errors_middleware])
    images.routes(app, engine)
    async with TestClient(TestServer(app)) as client:
        yield Node(client, registry, store)
    await runtime.close()
    await store.close()


def for_platform(architecture: str) -> MadeImage:
    layer = make_tar(member("arch", architecture.encode()))
    return make_image([layer], "gzip", ImageConfig(cmd=("sh",), architecture=architecture))


def described(content: bytes, media_type: str, **more: Any) -> dict[str, Any]:
    return {"mediaType": media_type, "digest": digest_of(content), "size": len(content), **more}


def index_of(*made: tuple[MadeImage, str], extra: tuple[dict[str, Any], ...] = ()) -> bytes:
    entries = [
        described(image.manifest, OCI_MANIFEST, platform={"os": "linux", "architecture": architecture})
        for image, architecture in made
    ]
    return json.dumps({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [*entries, *extra]}).encode()


def publish(registry: FakeRegistry) -> MadeImage:
    """An image of two platforms, one of them with a builder's statement, as BuildKit pushes it."""
    here, there = for_platform("amd64"), for_platform("arm64")
    config = b"{}"
    attestation = json.dumps(
        {
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": described(config, OCI_CONFIG),
            "layers": [
                described(
                    STATEMENT,
                    "application/vnd.in-toto+json",
                    annotations={"in-toto.io/predicate-type": PROVENANCE},
                )
            ],
        }
    ).encode()
    notes = {
        "vnd.docker.reference.type": "attestation-manifest",
        "vnd.docker.reference.digest": digest_of(here.manifest),
    }
    unknown = {"os": "unknown", "architecture": "unknown"}
    entry = described(attestation, OCI_MANIFEST, platform=unknown, annotations=notes)
    for blob in (here.config, there.config, *here.blobs, *there.blobs, config, STATEMENT):
        registry.put_blob(blob)
    for manifest in (here.manifest, there.manifest, attestation):
        registry.put_manifest("app", digest_of(manifest), manifest)
    index = index_of((here, "amd64"), (there, "arm64"), extra=(entry,))
    registry.put_manifest("app", "1", index, OCI_INDEX)
    return here


async def test_an_image_tells_its_manifests_and_where_it_came_from(node: Node) -> None:
    made = publish(node.registry)
    name = f"{node.registry.host}/app:1"
    await node.store.pull(name, platform="linux/amd64")
    (listed,) = await node("/v1.55/images/json", manifests="1", identity="1")
    image, attestation = listed["Manifests"]
    assert (image["ID"], image["Kind"], image["Available"]) == (digest_of(made.manifest), "image", True)
    content = sum(map(len, (made.manifest, made.config, *made.blobs)))
    assert image["Size"] == {"Content": content, "Total": content + listed["Size"]}
    assert image["ImageData"]["Platform"] == {"os": "linux", "architecture": "amd64"}
    repository = {"Pull": [{"Repository": f"{node.registry.host}/app"}]}
    assert image["ImageData"]["Identity"] == repository
    assert attestation["AttestationData"] == {"For": image["ID"]}
    assert (await node(f"/v1.53/images/{name}/json"))["Identity"] == repository
    assert "Identity" not in await node(f"/v1.52/images/{name}/json")
    assert (await node(f"/v1.48/images/{name}/json", manifests="1"))["Manifests"][0]["ID"] == image["ID"]
    assert "Manifests" not in (await node("/v1.55/images/json"))[0]
    assert "Manifests" not in (await node("/v1.46/images/json", manifests="1"))[0]


async def test_a_repository_without_a_tag_means_all_of_them(node: Node) -> None:
    made = for_platform("amd64")
    for blob in (made.config, *made.blobs):
        node.registry.put_blob(blob)
    for tag in ("1", "2", "latest"):
        node.registry.put_manifest("app", tag, made.manifest)
    name = f"{node.registry.host}/app"

    async def pull(**query: str) -> list[str]:
        async with node.client.post("/images/create", params=query) as answer:
            assert answer.status == 200, await answer.text()
            assert '"error"' not in await answer.text()
        return sorted((await node("/images/json"))[0]["RepoTags"])

    assert await pull(fromImage=f"{name}:2", tag="1") == [f"{name}:1"]
    assert await pull(fromImage=name) == [f"{name}:1", f"{name}:2", f"{name}:latest"]


async def test_attestations_are_kept_with_the_image(node: Node, tmp_path: Path) -> None:
    publish(node.registry)
    name = f"{node.registry.host}/app:1"
    await node.store.pull(name, platform="linux/amd64")
    path = f"/v1.55/images/{name}/attestations"
    (statement,) = await node(path)
    assert statement["PredicateType"] == PROVENANCE
    assert "Statement" not in statement
    (statement,) = await node(path, statement="1", type=PROVENANCE)
    assert statement["Statement"] == json.loads(STATEMENT)
    assert await node(path, type="https://spdx.dev/Document") == []
    async with node.client.get(path, params={"platform": ARM64}) as answer:
        assert answer.status == 404
    kept = tmp_path / "store" / "statements" / f"{hex_of(digest_of(STATEMENT))}.json"
    assert kept.exists()
    await node.store.remove(name, force=True)
    assert not kept.exists()


async def test_an_image_comes_without_attestations_that_cannot_be_had(node: Node) -> None:
    publish(node.registry)
    del node.registry.blobs[digest_of(STATEMENT)]
    name = f"{node.registry.host}/app:1"
    await node.store.pull(name, platform="linux/amd64")
    (statement,) = await node(f"/v1.55/images/{name}/attestations", statement="1")
    assert statement["PredicateType"] == PROVENANCE
    assert "Statement" not in statement


async def test_an_image_that_was_loaded_has_no_origin(node: Node) -> None:
    await node.load(docker_archive(for_platform("amd64"), "app:1"))
    assert await node("/v1.55/images/app:1/attestations") == []
    assert "Identity" not in await node("/v1.55/images/app:1/json")
    (manifest,) = (await node("/v1.55/images/json", manifests="1"))[0]["Manifests"]
    archive = b"".join([piece async for piece in node.store.save(["app:1"])])
    assert manifest["ID"].encode() in archive  # it is the one that the image leaves with


def layout(*architectures: str) -> bytes:
    """An OCI layout with one image for several platforms, as Docker saves it."""
    made = [(for_platform(each), each) for each in architectures]
    inner = index_of(*made)
    entry = described(inner, OCI_INDEX, annotations={"io.containerd.image.name": "docker.io/library/app:1"})
    blobs = [inner, *(blob for image, _ in made for blob in (image.manifest, image.config, *image.blobs))]
    return make_tar(
        member("oci-layout", b'{"imageLayoutVersion":"1.0.0"}'),
        member("index.json", json.dumps({"schemaVersion": 2, "manifests": [entry]}).encode()),
        *(member(f"blobs/sha256/{hex_of(digest_of(blob))}", blob) for blob in blobs),
    )


async def test_platforms_are_chosen_when_an_archive_is_loaded(node: Node) -> None:
    archive = layout("arm64", "amd64", "s390x")
    await node.load(archive, ARM64)
    assert (await node("/v1.55/images/app:1/json"))["Architecture"] == "arm64"
    await node.load(archive, ARM64, AMD64)  # the name goes to the one that this machine runs
    assert (await node("/v1.55/images/app:1/json"))["Architecture"] == "amd64"
    assert len(await node("/v1.55/images/json")) == 2
    (told,) = await node.load(layout("arm64"), S390X)
    assert "linux/s390x" in told["error"]


async def test_an_image_is_asked_for_by_its_platform(node: Node) -> None:
    await node.load(docker_archive(for_platform("amd64"), "app:1"))
    for path, name in (("json", "platform"), ("history", "platform"), ("get", "platform")):
        for platform, status in ((AMD64, 200), (ARM64, 404), ("linux/amd64", 400), ('{"os":"linux"}', 400)):
            async with node.client.get(f"/v1.55/images/app:1/{path}", params={name: platform}) as answer:
                assert answer.status == status, (path, platform)
    several = [("platform", AMD64), ("platform", ARM64)]
    for version, status in (("1.51", 400), ("1.52", 200)):
        async with node.client.get(f"/v{version}/images/app:1/get", params=several) as answer:
            assert answer.status == status
    async with node.client.delete("/v1.55/images/app:1", params={"platforms": ARM64}) as answer:
        assert answer.status == 404
    both = {"platform": AMD64, "manifests": "1"}
    async with node.client.get("/v1.55/images/app:1/json", params=both) as answer:
        assert answer.status == 400


async def saved_tags(node: Node, *names: str) -> list[str]:
    async with node.client.get("/v1.55/images/get", params=[("names", name) for name in names]) as answer:
        assert answer.status == 200, await answer.text()
        with tarfile.open(fileobj=io.BytesIO(await answer.read())) as archive:
            manifest = archive.extractfile("manifest.json")
            assert manifest is not None
            images = json.load(manifest)
            assert len({image["Config"] for image in images}) == len(images), "each image stands once"
            return sorted(tag for image in images for tag in image["RepoTags"] or ())


async def test_a_name_without_a_tag_saves_all_its_tags(node: Node) -> None:
    for name in ("app:1", "app:latest", "app/other:2", "host:5000/app:3", "host:5000/app:latest"):
        await node.load(docker_archive(make_image([make_tar(member("name", name.encode()))]), name))
    for spelled in ("app", "library/app", "docker.io/library/app"):
        assert await saved_tags(node, spelled) == ["app:1", "app:latest"]
    assert await saved_tags(node, "host:5000/app") == ["host:5000/app:3", "host:5000/app:latest"]
    assert await saved_tags(node, "app:1", "app", "app/other") == ["app/other:2", "app:1", "app:latest"]
    await node.store.tag("app:1", "a.example/app:4")
    assert await saved_tags(node, "a.example:443/app") == ["a.example/app:4"]
    assert await saved_tags(node, "app:1", "a.example/app") == ["a.example/app:4", "app:1"]
    assert await saved_tags(node, "app:latest") == ["app:latest"]
    assert await saved_tags(node, hex_of(node.store.get("app:1").id)[:12]) == []
    async with node.client.get("/v1.55/images/get", params=[("names", "app"), ("names", "none")]) as answer:
        assert answer.status == 404


async def test_old_clients_list_images_as_they_did(node: Node) -> None:
    for content, name in ((b"replaced", "app:1"), (b"new", "app:1"), (b"other", "other:1")):
        await node.load(docker_archive(make_image([make_tar(member("file", content))]), name))

    async def tags(version: str, **query: str) -> list[list[str]]:
        return sorted(image["RepoTags"] for image in await node(f"/v{version}/images/json", **query))

    assert await tags("1.42") == [["<none>:<none>"], ["app:1"], ["other:1"]]
    assert await tags("1.43") == await tags("1.43", filter="app") == [[], ["app:1"], ["other:1"]]
    assert await tags("1.24", filter="app") == [["app:1"]]
    listing = OPERATIONS["GET /images/json"]
    assert [len(listing.check({"filter": "app"}, None, each)) for each in ((1, 40), (1, 41), None)] == [
        0,
        1,
        1,
    ]


async def test_shared_sizes_are_told_on_request(node: Node) -> None:
    base = make_tar(member("base", bytes(100)))
    for name in ("one", "two"):
        made = make_image([base, make_tar(member(name, b"x"))])
        await node.load(docker_archive(made, name))
    assert [image["SharedSize"] for image in await node("/v1.42/images/json", **{"shared-size": "1"})] == [
        100,
        100,
    ]
    assert {image["SharedSize"] for image in await node("/v1.42/images/json")} == {-1}


async def test_what_is_not_set_is_left_out_since_1_52(node: Node) -> None:
    await node.load(docker_archive(for_platform("amd64"), "app:1"))
    old, new = await node("/v1.51/images/app:1/json"), await node("/v1.52/images/app:1/json")
    assert (old["Author"], old["Config"]["Volumes"], old["Config"]["Hostname"]) == ("", None, "")
    assert "Author" not in new
    assert new["Config"] == {"Cmd": ["sh"]}
    assert (await node("/images/app:1/json"))["Config"] == old["Config"]


async def test_searching(node: Node) -> None:
    """An index is a server with plain HTTP here, as registries at 127.0.0.1 may be."""
    found = [
        {"name": "web", "description": "serves", "star_count": 7, "is_official": True, "is_automated": True},
        {"name": "me/web", "star_count": 1},
    ]
    node.registry.fault = lambda _: FakeResponse(200, json.dumps({"results": found}).encode())
    term = f"{node.registry.host}/web"

    async def names(**filters: list[str]) -> list[str]:
        answer = await node("/v1.55/images/search", term=term, filters=json.dumps(filters))
        return [each["name"] for each in answer]

    official, mine = await node("/v1.55/images/search", term=term, limit=3)
    assert official == found[0] | {"is_automated": False}
    assert mine == found[1] | {"description": "", "is_official": False, "is_automated": False}
    assert node.registry.requests[-1].url.endswith("/v1/search?q=web&n=3")
    assert await names() == ["web", "me/web"]
    assert node.registry.requests[-1].url.endswith("&n=25")
    assert await names(stars=["2", "3"]) == ["web"]
    assert await names(**{"is-official": ["false"]}) == ["me/web"]
    assert await names(**{"is-automated": ["true"]}) == []


@pytest.mark.parametrize(
    ("query", "why"),
    [
        ({"term": "http://x"}, "should not have a scheme"),
        ({"term": "x", "limit": "1000"}, "limit 1000 is outside the range of [1, 100]"),
        ({"term": "x", "limit": "few"}, "invalid limit"),
        ({"term": "x", "filters": '{"stars": ["many"]}'}, "invalid stars"),
        ({"term": "x", "filters": '{"colour": ["red"]}'}, "invalid filter 'colour'"),
    ],
)
async def test_searches_that_can_not_be(node: Node, query: dict[str, str], why: str) -> None:
    async with node.client.get("/v1.55/images/search", params=query) as answer:
        assert answer.status == 400
        assert why in (await answer.json())["message"]
    assert node.registry.requests == []


@pytest.mark.parametrize(
    ("term", "where"),
    [
        ("web", ("docker.io", "web")),
        ("library/web", ("docker.io", "web")),
        ("me/web", ("docker.io", "me/web")),
        ("docker.io/library/web", ("docker.io", "web")),
        ("localhost/web", ("localhost", "web")),
        ("host:5000/library/web", ("host:5000", "library/web")),
    ],
)
def test_who_is_searched(term: str, where: tuple[str, str]) -> None:
    assert split_term(term) == where
