"""Layers that come from other nodes: whole, whatever those do meanwhile."""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from manager.layer_sources import LayerSources
from tests.fakes.registry import FakeRegistry, FakeResponse, Request
from tests.support.instant_clock import InstantClock
from tests.support.layers import MadeImage, make_image, make_tar, member
from worker.images.distribution.transport import Response
from worker.images.errors import DigestMismatch, TransportError
from worker.images.oci.digest import digest_of
from worker.images.store import ImageStore
from worker.images.transfer.peers import LayerPeer

pytestmark = pytest.mark.host
NAME = "127.0.0.1:5000/app:1"
SIZE = 3 << 20


class Node:
    """A node's images, and how the others reach it."""

    def __init__(self, cluster: "Cluster", name: str, root: Path) -> None:
        self.cluster, self.name = cluster, name
        self.images = ImageStore(root / name, transport=cluster.registry, clock=InstantClock())
        self.images.ask(self)
        self.given = 0
        self.breaks_after = 1 << 40
        self.wrong = False

    async def find(self, digest: str, failed: Sequence[str]) -> LayerPeer | None:
        found = self.cluster.sources.find(digest, self.name, self.name, failed)
        return self.cluster.nodes[found.node_id] if found.node_id else None

    def end(self, digest: str, *, whole: bool) -> None:
        self.cluster.sources.end(digest, self.name, whole=whole)

    @asynccontextmanager
    async def layer(self, digest: str, offset: int) -> AsyncIterator[Response]:
        if (given := self.images.offered(digest)) is None:
            raise TransportError("not here")
        with given:
            yield Answer(self, given.pieces(offset))


class Answer(FakeResponse):
    """What a node gives, as far as it does."""

    def __init__(self, node: Node, pieces: AsyncIterator[bytes]) -> None:
        super().__init__(200)
        self._node, self._pieces = node, pieces

    async def chunks(self) -> AsyncIterator[bytes]:
        async for piece in self._pieces:
            self._node.given += len(piece)
            yield bytes(len(piece)) if self._node.wrong else piece
            if self._node.given >= self._node.breaks_after:
                raise TransportError("the node is gone")


class Cluster:
    """Nodes with one registry."""

    def __init__(self, root: Path) -> None:
        self.registry = FakeRegistry()
        self.sources = LayerSources()
        self.nodes: dict[str, Node] = {}
        self._root = root

    async def node(self, name: str) -> Node:
        node = self.nodes[name] = Node(self, name, self._root)
        await node.images.open()
        return node

    def fetched(self, digest: str) -> int:
        """How often the registry was asked for a layer."""
        return sum(request.path.endswith(digest) for request in self.registry.requests)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    cluster = Cluster(tmp_path)
    yield cluster
    for node in cluster.nodes.values():
        await node.images.close()


@pytest.fixture
def made(cluster: Cluster) -> MadeImage:
    image = make_image([make_tar(member("big", os.urandom(SIZE)))], "none")
    for blob in (image.config, *image.blobs):
        cluster.registry.put_blob(blob)
    cluster.registry.put_manifest("app", "1", image.manifest)
    return image


def content(node: Node) -> bytes:
    return (node.images.get(NAME).layers[0] / "big").read_bytes()


async def test_all_pull_at_once_and_the_registry_gives_it_once(cluster: Cluster, made: MadeImage) -> None:
    nodes = [await cluster.node(f"n{number}") for number in range(8)]
    await asyncio.gather(*(node.images.pull(NAME) for node in nodes))
    assert len({content(node) for node in nodes}) == 1
    assert cluster.fetched(digest_of(made.blobs[0])) == 1
    late = await cluster.node("late")
    await late.images.pull(NAME)
    assert cluster.fetched(digest_of(made.blobs[0])) == 1


async def test_another_goes_on_where_one_broke_off(cluster: Cluster, made: MadeImage) -> None:
    first, second, third = [await cluster.node(name) for name in ("first", "second", "third")]
    await first.images.pull(NAME)
    await second.images.pull(NAME)
    first.given, first.breaks_after = 0, 1 << 20
    await third.images.pull(NAME)
    assert content(third) == content(first)
    assert 0 < second.given < len(made.blobs[0])
    assert cluster.fetched(digest_of(made.blobs[0])) == 1


async def test_wrong_content_of_a_node_is_fetched_anew_from_the_registry(
    cluster: Cluster, made: MadeImage
) -> None:
    liar, other = await cluster.node("liar"), await cluster.node("other")
    await liar.images.pull(NAME)
    liar.wrong = True
    await other.images.pull(NAME)
    assert content(other) == content(liar)
    assert cluster.fetched(digest_of(made.blobs[0])) == 2

    def lie(request: Request) -> FakeResponse | None:
        digest = digest_of(made.blobs[0])
        return FakeResponse(200, bytes(len(made.blobs[0]))) if request.path.endswith(digest) else None

    cluster.registry.fault = lie
    last = await cluster.node("last")
    other.wrong = True
    with pytest.raises(DigestMismatch):
        await last.images.pull(NAME)
