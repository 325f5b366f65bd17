"""Sync volumes share a node's folders, threads and gate with other volumes, and with each other."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from random import Random
from types import SimpleNamespace

import pytest

from cluster.errors import Conflict, Unavailable
from cluster.objects import SetAside
from cluster.seams import SystemClock
from cluster.spec import Mount
from cluster.volumes.replicated import CopyAssignments, Mounted
from worker.replicated_volumes.copying.link import Order
from worker.replicated_volumes.volumes import ReplicatedVolumes
from worker.sync_volumes import devices, folders, leftovers, programs, tunnels
from worker.sync_volumes.orders import SyncOrders
from worker.sync_volumes.status import Observed
from worker.sync_volumes.steps import Obeyed
from worker.sync_volumes.volumes import SyncVolumes
from worker.volumes.store import VolumeStore

NAMES = ("one", "two", "three")


class Node:
    """A node has the folders of three sync volumes, whose loops don't run. It is its own managers."""

    present = True

    def __init__(self, root):
        self.root, self.answers, self.asked = root, {}, []
        self.tunnels = tunnels.Tunnels(lambda: ("a", 4789), lambda used: asyncio.sleep(0))
        clock, watchdog = SystemClock(), SimpleNamespace(resume=dict)

        def mirrors(local):
            return SyncVolumes(local, self, self.tunnels, lambda: None, clock)

        self.volumes = ReplicatedVolumes(self.store(), None, self, clock, watchdog, None, mirrors)
        self.local = self.volumes._local
        for name in NAMES:
            self.local.mirrors.folder(name, ())
        self.loops = self.local.mirrors._volumes
        self.orders = SyncOrders(self.local, self, self.volumes.gate, None, clock, lambda: None)

    def store(self):
        return VolumeStore(self.root, SystemClock(), Random(0))

    async def ask(self, path, request, kind, *, patient=True):
        self.asked.append(request)
        if path not in self.answers:
            raise Unavailable("there is no leader")
        return self.answers[path]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


def test_a_restart_during_an_import_keeps_the_files_that_are_not_set_aside_yet(node):
    (present := node.root / "one/_data/table").write_text("rows")
    folders.begin_filling(node.root / "one", "source")
    node.store().take_up({})
    assert present.read_text() == "rows"
    assert folders.filling(node.root / "one") == "source"


def test_a_copy_outlasts_the_removal_of_its_empty_mount_point(node):
    (image := node.root / "one" / devices.DATA).write_text("rows")
    (node.root / "one/_data").rmdir()
    assert node.store().get("one").path.is_dir()
    assert image.read_text() == "rows"


@pytest.mark.parametrize("managers", ["gone", "silent", "ignorant"])
async def test_nobody_is_given_the_empty_folder_beneath_a_volume(node, managers):
    node.present = managers != "gone"
    if managers == "ignorant":
        node.answers["/mount"] = Mounted()
    with pytest.raises(Conflict, match="not mounted on this node"):
        await node.volumes.gate.admit([Mount(type="volume", source="one")])
    assert not any(each.create for each in node.asked)


async def test_a_set_aside_image_that_is_not_unpacked_is_named_and_can_be_removed(node):
    files = devices.Files(node.root / "one")
    files.data.write_text("no file system")
    files.set_aside(SetAside(id="old"))
    with pytest.raises(Conflict, match=r"aside/old/data\.img"):
        await node.orders.export(None, "one", Order("export", set_aside="old"))
    await node.orders.discard(None, "one", Order("discard", set_aside="old"))
    assert not any((node.root / "one/aside").iterdir())


async def test_a_new_order_wakes_only_its_own_volume(node):
    node.answers["/duties"] = CopyAssignments(sync=(*NAMES, "new"))
    node.volumes.changed("two")
    await node.volumes._fetch()
    assert [name for name, loop in node.loops.items() if loop.wake.is_set()] == ["two"]
    assert "new" in node.loops


async def test_a_volume_can_be_resumed_while_all_shared_threads_wait_for_it(node, monkeypatch):
    monkeypatch.setattr(tunnels, "VolumeTunnels", lambda *place: SimpleNamespace(key=lambda: "key"))
    loop, resumed = asyncio.get_running_loop(), threading.Event()
    with ThreadPoolExecutor(1) as shared:
        loop.set_default_executor(shared)
        reading = loop.run_in_executor(None, resumed.wait, 3)
        assert await node.tunnels.key("one") == "key"
        await node.loops["one"].copy.store(Obeyed(epoch=1))
        resumed.set()
        assert await reading


async def test_only_a_volumes_own_device_is_looked_at_and_with_one_command(node, monkeypatch):
    commands, stopped = [], []

    async def run(program, *words):
        commands.append(words)
        return "exists resource role:Secondary\nexists connection connection:Connecting"

    async def stop(device):
        stopped.append(device.device)
        await device.observe()

    monkeypatch.setattr(programs, "run_now", run)
    monkeypatch.setattr(leftovers, "_stop", stop)
    monkeypatch.setattr(leftovers, "find", str)
    monkeypatch.setattr(leftovers, "_minors", lambda: [1000, 1001, 1002])
    await node.loops["one"].copy.store(Obeyed(epoch=1, minor=1001))
    await asyncio.to_thread(leftovers.stop_devices, [node.root / "one"])
    assert stopped == ["/dev/drbd1001"]
    await asyncio.to_thread(leftovers.stop_devices, [node.root / "two"])  # it has stored no number
    assert len(commands) == 4


async def test_a_removal_that_the_managers_have_recorded_is_not_reported_as_undone(node, monkeypatch):
    errors = [programs.DrbdFailed("its I/O is suspended"), OSError("Input/output error")]

    async def fail(name):
        raise errors.pop(0)

    node.answers["/remove"] = None
    monkeypatch.setattr(node.volumes, "_status", lambda name: asyncio.sleep(0, {"content": "on a"}))
    monkeypatch.setattr(node.local.mirrors, "remove", fail)
    assert await node.volumes.remove("one")
    with pytest.raises(Conflict, match=r"two is removed, but .* Input/output error"):
        await node.volumes.remove("two")


@pytest.mark.parametrize(("resyncing", "to_copy"), [(True, 4096), (False, 0)])
async def test_progress_is_reported_only_while_data_is_copied(node, monkeypatch, resyncing, to_copy):
    behind = Observed(disk="uptodate", up=True, connection="connected", out_of_sync=4096, resyncing=resyncing)
    copy = node.loops["one"].copy
    monkeypatch.setattr(type(copy), "drbd", SimpleNamespace(observe=lambda: asyncio.sleep(0, behind)))
    assert (await copy.observe()).to_copy == to_copy


async def test_a_restart_removes_half_an_import(node):
    before = sorted(node.root.rglob("*"))
    staging = folders.staged(node.root / "one", SetAside(id="new"))
    (await staging.__aenter__() / "table").write_text("half")
    node.store().take_up({})
    assert sorted(node.root.rglob("*")) == before
    await staging.gen.aclose()


async def test_thirty_volumes_report_a_few_at_a_time(node):
    under_way, counts = set(), []

    async def ask(path, report, kind, *, patient):
        under_way.add(report)
        await asyncio.sleep(0)
        counts.append(len(under_way))
        under_way.remove(report)

    node.ask = ask
    node.local.mirrors.include([f"more{number}" for number in range(27)])
    await asyncio.gather(*(loop._ask(name) for name, loop in node.loops.items()))
    assert (len(counts), max(counts)) == (30, 3)
