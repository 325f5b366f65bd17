"""Data gets into and out of a sync volume with every file, and no interruption loses any.

The managers' decisions are the real ones. Plain ext4 on a loop device stands for DRBD's device.
"""

import asyncio
import io
import os
import subprocess
import tarfile
from contextlib import asynccontextmanager, nullcontext

import pytest

from cluster.errors import ShoalError
from cluster.objects import ReplicatedVolume, SetAside
from cluster.seams import SECOND, SystemClock
from cluster.volumes.sync import Order
from manager.replicated_volumes.drbd.refill import refilled
from manager.replicated_volumes.operations import mounted
from tests.fakes.world import World
from tests.host.replicated_volumes.nodes import NAME, fill, tree
from tests.unit.replicated_volumes.sync_volumes import capable
from worker import syscalls
from worker.replicated_volumes import disk, freezer
from worker.replicated_volumes.copying import rsync
from worker.replicated_volumes.freezer import Freezer
from worker.sync_volumes import devices, folders, orders
from worker.sync_volumes.home import Home
from worker.sync_volumes.steps import Seen
from worker.sync_volumes.tunnels import Tunnels

pytestmark = pytest.mark.host
TO_SYNC, TO_ASYNC = {"replication": "sync", "size": "64m"}, {"replication": "async"}


class Primary:
    """Node a owns the volume, and this stands for its `Mirrors` and for the managers."""

    def __init__(self, node):
        self.node, self.world, self.record, self._ask = node, World(), None, node.ask
        self.world.put(capable("a"))
        self.world.put(capable("b"))
        node.ask, node.volumes.sync_orders = self._answer, orders.SyncOrders
        node.local.load_mirrors, self.broken = lambda _: self, False

    async def _answer(self, path, request, kind, *, patient=True):
        if path != "/refill":
            return await self._ask(path, request, kind)
        after, said = refilled(self.world.view, self.record, request, "a", 1000 * SECOND)
        if request.step != "check":
            self.record = after
        return said

    async def begin(self, *, image=False):
        fill(await self.node.own(image=image))
        self.record = ReplicatedVolume(id=NAME, node_id="a", generation=1, folders=("a",))
        return tree(self.node.data)

    async def order(self, action, archive=None, **fields):
        return await self.node.order(action, archive, sync=True, **fields)

    def folder(self, name, labels):
        Home(name, self.node.local, None, lambda: None, SystemClock()).make({}, 64 << 20)

    def follow(self, names):
        files = devices.Files(self.node.data.parent)
        if self.record is not None and self.record.sync is None and files.room():
            disk.unmount(self.node.data)
            files.remove()
            home = Home(NAME, self.node.local, Tunnels(lambda: None, None), lambda: None, SystemClock())
            self.ending = asyncio.create_task(home._become_async(Seen()))

    def usable(self, name):
        return self.node.data.is_mount()

    def set_aside(self, name):
        return self.node.contents.set_aside()

    async def mounted(self, name):
        if self.broken:
            raise ShoalError("no device")
        if not (files := devices.Files(self.node.data.parent)).room():
            home = Home(name, self.node.local, None, lambda: None, SystemClock())
            await home.leave_async(
                Order(name, "primary", generation=self.record.generation, size=self.record.sync.size)
            )
            files.begin(self.record.sync.size)
            files.finish()
            await asyncio.to_thread(subprocess.run, ("mkfs.ext4", "-q", str(files.data)), check=True)
            with devices.loop_device(files.data) as device:
                syscalls.mount(device, str(self.node.data), "ext4", 0, "")
            (self.node.data / "lost+found").rmdir()

    @asynccontextmanager
    async def serving(self, name):
        await self.mounted(name)
        yield

    def aside(self, id):
        return tree(self.node.contents.path_of(id))


@pytest.fixture
def a(node):
    return Primary(node("a"))


@pytest.mark.parametrize("image", [False, True])
async def test_a_volume_is_converted_there_and_back_with_its_old_data_set_aside(a, image):
    before = await a.begin(image=image)
    kept = await a.order("convert", options=TO_SYNC)
    assert a.node.data.is_mount()
    assert (a.record.sync.size, a.record.unfinished) == (64 << 20, "")
    assert tree(a.node.data) == a.aside(kept) == before
    assert [each.id for each in a.node.contents.set_aside()] == [kept]
    (a.node.data / "later").write_text("later")
    later = tree(a.node.data)
    kept = await a.order("convert", options=TO_ASYNC)
    assert not a.node.data.is_mount()
    assert (a.record.sync, a.node.contents.state.role) == (None, "present")
    assert tree(a.node.data) == a.aside(kept) == later


async def test_nobody_gets_a_volume_whose_conversion_broke_off_until_that_is_repeated(a):
    before = await a.begin()
    a.broken = True
    with pytest.raises(ShoalError, match="is not filled: no device"):
        await a.order("convert", options=TO_SYNC)
    a.broken = False
    assert folders.filling(a.node.data.parent) == a.record.unfinished
    assert f"set-aside {NAME} {a.record.unfinished}" in mounted(a.world.view, a.record, "a").refusal
    await a.order("convert", options=TO_SYNC)
    assert (tree(a.node.data), a.record.unfinished, folders.filling(a.node.data.parent)) == (before, "", "")


async def test_data_that_does_not_fit_changes_nothing(a):
    await a.begin()
    (a.node.data / "large").write_bytes(b"x" * (50 << 20))
    with pytest.raises(ShoalError, match="does not fit into volume data with size=64m: give it 7"):
        await a.order("convert", options=TO_SYNC)
    assert (a.record.sync, a.record.unfinished, a.node.contents.set_aside()) == (None, "", ())


async def test_an_import_sets_the_data_aside_and_a_restore_brings_it_back(a):
    before = await a.begin()
    await a.order("discard", set_aside=await a.order("convert", options=TO_SYNC))
    archive = await a.node.export(sync=True)
    (a.node.data / "later").write_text("later")
    later = tree(a.node.data)
    with pytest.raises(ShoalError, match="archive"):
        await a.order("import", archive[:100_000])
    kept = await a.order("import", archive)
    assert (tree(a.node.data), a.aside(kept)) == (before, later)
    kept = await a.order("restore", set_aside=kept)
    assert (tree(a.node.data), [each.id for each in a.node.contents.set_aside()]) == (later, [kept])


async def test_a_backup_makes_a_new_sync_volume(a, node):
    fill(source := await (other := node("b")).own(image=False))
    assert await a.order("import", await other.export(), options=TO_SYNC) == ""
    assert (tree(a.node.data), a.record.sync.size) == (tree(source), 64 << 20)


async def test_another_node_drops_its_async_copy_and_keeps_what_it_had_set_aside(a, node):
    before = await a.begin(image=True)
    b = node("b")
    await b.take(a.node, image=True)
    b.contents.swap(b.contents.stage(), SetAside(id="old"), b.contents.state)
    await b.take(a.node, image=True)
    await Home(NAME, b.local, None, lambda: None, SystemClock()).leave_async(
        Order(NAME, "secondary", generation=2, redundant=True, converted_from="x")
    )
    assert b.local.is_sync(NAME) is True
    assert b.contents.storage == "folder"
    assert b.contents.is_empty() is True
    assert [tree(b.contents.path_of(each.id)) for each in b.contents.set_aside()] == [before]


async def test_another_node_keeps_its_async_copy_until_the_mirror_has_the_data(a, node):
    before = await a.begin(image=True)
    await (b := node("b")).take(a.node, image=True)
    await Home(NAME, b.local, None, lambda: None, SystemClock()).leave_async(
        Order(NAME, "secondary", generation=2, converted_from="x")
    )
    assert [tree(b.contents.path_of(each.id)) for each in b.contents.set_aside()] == [before]
    assert b.contents.discard_former_copies("x")
    assert b.contents.set_aside() == ()


async def test_a_node_does_not_obey_managers_from_before_a_conversion(a):
    before = await a.begin()
    a.node.contents.own(9)
    with pytest.raises(ShoalError, match="newer data than the managers know"):
        await Home(NAME, a.node.local, None, lambda: None, SystemClock()).leave_async(
            Order(NAME, "primary", generation=8)
        )
    assert "has replication=async" in await _without_managers(a.node)
    a.node.contents.own(1)
    await a.order("convert", options=TO_SYNC)
    for as_async in (
        a.node.volumes.gate.own(NAME, 1),
        a.node.export(),
        a.node.order("restore", set_aside="x"),
    ):
        with pytest.raises(ShoalError, match="still has a sync volume"):
            await as_async
    assert tree(a.node.data) == before


async def _without_managers(node):
    node.present = False
    try:
        return await node.volumes.gate.refusal(NAME, "shoal", TO_SYNC, {})
    finally:
        node.present = True


async def test_an_export_has_one_moment_of_a_writer_and_outlasts_the_usual_freeze(a, monkeypatch):
    await a.begin()
    await a.order("convert", options=TO_SYNC)
    limits, mirror, small = [], rsync.mirror, a.node.data / "small"

    async def beside_a_writer(source, target, *, changing):
        await mirror(source, target, changing=changing)
        if changing:  # as a database does, within a file of the same size and time
            times = small.stat()
            small.write_text(f"{int(small.read_text().replace('one', '0')) + 1:03}")
            os.utime(small, ns=(times.st_atime_ns, times.st_mtime_ns))

    monkeypatch.setattr(rsync, "mirror", beside_a_writer)
    monkeypatch.setattr(Freezer, "holding", lambda _, groups, seconds: nullcontext(limits.append(seconds)))
    monkeypatch.setattr(a.node.local, "running", lambda name: ["writer"])
    with tarfile.open(fileobj=io.BytesIO(await a.node.export(sync=True))) as archive:
        assert archive.extractfile("./small").read() == small.read_bytes() >= b"002"
    assert limits == [freezer.LONG_FREEZE_SECONDS]
    monkeypatch.setattr(freezer, "LONG_FREEZE_SECONDS", 0.0)
    with pytest.raises(ShoalError, match="by a dump"):
        await a.node.export(sync=True)
    assert len(limits) == 1


async def test_what_an_interrupted_restore_left_does_not_pass_for_the_earlier_data(a, monkeypatch):
    before = await a.begin()
    source, mirror = await a.order("convert", options=TO_SYNC), rsync.mirror

    async def half(folder, target, *, changing):
        await mirror(folder, target, changing=changing)
        if target == a.node.data:
            (target / "small").unlink()
            raise ShoalError("broken off")

    with monkeypatch.context() as patch:
        patch.setattr(rsync, "mirror", half)
        with pytest.raises(ShoalError, match="broken off"):
            await a.order("restore", set_aside=source)
    kept = await a.order("restore", set_aside=source)
    assert tree(a.node.data) == before
    assert f"{kept} is what an interrupted operation left" in a.node.warnings[0]
    await a.order("restore", set_aside=kept)
    assert a.node.warnings == ()


@pytest.mark.parametrize("sync", [False, True])
@pytest.mark.parametrize(
    ("key", "value", "told"),
    [
        ("acl.access", "user::rw-,user:stranger:r--,mask::r--,group::r--,other::---", "unknown to the node"),
        ("acl.access", "user::rw-", "ACLs that the archive may have are not kept"),
        ("xattr.com.apple.quarantine", "1", "extended attributes are not kept"),
    ],
)
async def test_an_import_tells_of_metadata_that_it_drops(a, sync, key, value, told):
    with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w") as tar:
        (member := tarfile.TarInfo("report")).pax_headers = {f"SCHILY.{key}": value}
        tar.addfile(member)
    await a.node.order("import", archive.getvalue(), sync=sync, options=TO_SYNC if sync else {})
    (warning,) = a.node.warnings
    assert told in warning
    assert "report" in warning
