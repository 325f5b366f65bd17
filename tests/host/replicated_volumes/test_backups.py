"""A backup reads and restores local volumes with every file, and deletes none."""

from types import SimpleNamespace

import pytest

from cluster.errors import ShoalError
from cluster.volumes.backup import Host, Survey, VolumeSource, VolumeTarget
from shoal.backup.volumes import list_volumes, read_volume, write_volume
from tests.host.replicated_volumes.nodes import fill, tree
from worker.replicated_volumes.copying.link import Done

pytestmark = pytest.mark.host
TARGET = VolumeTarget(name="db", hostname="a")


@pytest.fixture
def a(node):
    made = node("a")
    known = VolumeSource(name="db", node_id="a", hostname="a", services=("web",))
    survey, ask = Survey((Host("a", "a"),), (known,)), made.ask

    async def surveying(path, *rest, **named):
        return survey if path == "/survey" else await ask(path, *rest, **named)

    made.ask, made.parts = surveying, SimpleNamespace(volumes=made.volumes)
    fill(made.store.create("db", labels={"tier": "data"}).path)
    return made


async def test_a_restore_has_every_file_and_keeps_the_data_that_it_replaces(a):
    a.store.create("unused")
    (source,) = await list_volumes(a.parts)
    assert (source.name, source.services, source.labels) == ("db", ("web",), {"tier": "data"})
    assert (
        await write_volume(a.parts, VolumeTarget(name="beside", hostname="a"), read_volume(a.parts, source))
        == Done()
    )
    data = a.store.get("db").path
    before = tree(data)
    assert tree(a.store.get("beside").path) == before
    (data / "later").write_text("later")
    later = tree(data)
    kept = await write_volume(a.parts, TARGET, read_volume(a.parts, VolumeSource(name="beside", node_id="a")))
    assert (tree(data), tree(a.store.get(kept.set_aside).path)) == (before, later)


async def test_a_stream_that_fails_at_its_end_replaces_nothing(a):
    async def failing():
        async for piece in read_volume(a.parts, VolumeSource(name="db", node_id="a")):
            yield piece
        raise ShoalError("wrong checksum")

    with pytest.raises(ShoalError, match="wrong checksum"):
        await write_volume(a.parts, TARGET, failing())
    assert [each.name for each in (a.root / "volumes").iterdir()] == ["db"]
