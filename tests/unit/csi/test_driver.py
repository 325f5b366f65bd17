"""A node's drivers, over gRPC on real sockets; what they mount is shown by tests/playground."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from grpclib.const import Status
from grpclib.exceptions import GRPCError
from grpclib.server import Server
from msgspec.structs import replace

from cluster.objects import CSIDriver, VolumeInfo
from cluster.protocol.csi import Order, Verb
from cluster.seams import MILLISECOND, SystemClock
from cluster.spec import (
    AccessMode,
    CapacityRange,
    ClusterVolumeSpec,
    MountVolume,
    Topology,
    TopologyRequirement,
    VolumeSpec,
)
from tests.support.csi_driver import Answer, Driver, Storage
from worker.csi import CSIVolumes, controller, driver, volumes

ROOT = Path(__file__).parents[3]
ACCESS = AccessMode(scope="single", sharing="none", mount_volume=MountVolume(fs_type="ext4"))
SPEC = VolumeSpec(name="papers", driver="disk", cluster_volume_spec=ClusterVolumeSpec(access_mode=ACCESS))


class Node:
    """A node with one driver, which serves while it is `up`."""

    def __init__(self, folder: Path) -> None:
        self.socket = str(folder / "disk.sock")
        self.storage = Storage(folder / "storage")
        self.volumes = CSIVolumes({"disk": self.socket}, folder / "csi")

    @asynccontextmanager
    async def up(self, kind: type[Driver] = Driver) -> AsyncIterator[None]:
        Path(self.socket).unlink(missing_ok=True)
        server = Server([kind(self.storage, "n1", {"rack": "1"})])
        await server.start(path=self.socket)
        try:
            yield
        finally:
            server.close()
            self.volumes.close()  # from Python 3.12 on, a server waits for its connections
            await server.wait_closed()

    def calls(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in (self.storage.root / "calls").read_text().splitlines()]


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    node = Node(tmp_path)
    yield node
    node.volumes.close()


async def test_a_driver_comes_goes_and_comes_again(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volumes, "PROBE_INTERVAL", MILLISECOND)
    news = asyncio.Event()
    looking = asyncio.create_task(node.volumes.run(SystemClock(), news.set))
    command = ("-m", "tests.support.csi_driver", node.socket, str(node.storage.root), "n1", "rack=1")
    for _ in range(2):
        program = await asyncio.create_subprocess_exec(sys.executable, *command, cwd=ROOT)
        await news.wait()
        news.clear()
        told = CSIDriver(name="disk", node_id="csi-n1", controls=True, topology={"rack": "1"})
        assert node.volumes.described == (told,)
        program.kill()
        await program.wait()
        await news.wait()
        news.clear()
        assert node.volumes.described == ()
    looking.cancel()


async def test_a_volume_is_made_handed_over_and_removed(node: Node) -> None:
    places = TopologyRequirement(preferred=[Topology(segments={"rack": "1"})])
    cluster = replace(SPEC.cluster, accessibility_requirements=places, capacity_range=CapacityRange(4096))
    order = Order(verb=Verb.CREATE, id="v", spec=replace(SPEC, cluster_volume_spec=cluster))
    async with node.up():
        made = (await node.volumes.carry_out(order)).info
        assert made is not None
        assert (made.volume_id, made.capacity_bytes, made.topology) == ("vol-papers", 4096, ({"rack": "1"},))
        there = replace(order, verb=Verb.PUBLISH, volume_id=made.volume_id, node="csi-n2")
        for _ in range(2):
            outcome = await node.volumes.carry_out(there)
            assert (outcome.error, outcome.context) == ("", {"device": "vol-papers@csi-n2"})
        refused = await node.volumes.carry_out(replace(there, verb=Verb.DELETE))
        assert refused.error == "driver disk: DeleteVolume: the volume is in use on {'csi-n2'}"
        for verb in (Verb.UNPUBLISH, Verb.DELETE, Verb.DELETE):
            assert (await node.volumes.carry_out(replace(there, verb=verb))).error == ""


async def test_one_call_of_a_volume_at_a_time(node: Node) -> None:
    """Two leaders, one after the other, ask for the same."""
    order = Order(verb=Verb.CREATE, id="v", spec=SPEC)
    hold = node.storage.root / "hold" / "CreateVolume"
    async with node.up():
        hold.touch()
        both = [asyncio.create_task(node.volumes.carry_out(order)) for _ in range(2)]
        await asyncio.sleep(0.2)
        hold.unlink()
        assert [outcome.error for outcome in await asyncio.gather(*both)] == ["", ""]
    assert ["error" in call for call in node.calls()] == [False, False]


async def test_refusals_and_failures_are_told_apart(node: Node) -> None:
    order = Order(verb=Verb.CREATE, id="v", spec=SPEC)
    away = await node.volumes.carry_out(order)
    assert (away.refused, away.error) == (False, f"driver disk does not answer on {node.socket}")
    unknown = await node.volumes.carry_out(replace(order, spec=replace(SPEC, driver="nfs")))
    assert "this node has no driver nfs: name it in csi-drivers" in unknown.error
    async with node.up():
        (node.storage.root / "fail" / "CreateVolume").touch()
        failed = await node.volumes.carry_out(order)
        assert (failed.refused, failed.error) == (
            False,
            "driver disk: CreateVolume: CreateVolume fails today",
        )
        (node.storage.root / "fail" / "CreateVolume").unlink()
        huge = replace(SPEC.cluster, capacity_range=CapacityRange(1 << 50))
        refused = await node.volumes.carry_out(replace(order, spec=replace(SPEC, cluster_volume_spec=huge)))
        assert refused.refused is True
        assert "no such disk" in refused.error


async def test_a_driver_that_hangs_is_not_waited_for_for_ever(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(driver.Driver.call, "__defaults__", (0.2,))
    async with node.up():
        (node.storage.root / "hold" / "CreateVolume").touch()
        outcome = await node.volumes.carry_out(Order(verb=Verb.CREATE, id="v", spec=SPEC))
        (node.storage.root / "hold" / "CreateVolume").unlink()
    assert outcome.refused is False
    assert "CreateVolume" in outcome.error


async def test_a_slow_probe_cancels_no_other_call(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    begun = asyncio.Event()

    class Telling(Driver):
        def handler(self, path: str, answer: Answer, *types: Any) -> Callable[[Any], Awaitable[None]]:
            handle = super().handler(path, answer, *types)

            async def told(stream: Any) -> None:
                if path.endswith("CreateVolume"):
                    begun.set()
                await handle(stream)

            return told

    disk, hold = driver.Driver("disk", node.socket), node.storage.root / "hold"
    async with node.up(Telling):
        await disk.look()
        for name in ("CreateVolume", "Probe"):
            (hold / name).touch()
        making = asyncio.create_task(controller.carry_out(disk, Order(verb=Verb.CREATE, id="v", spec=SPEC)))
        await begun.wait()
        with monkeypatch.context() as patch:
            patch.setattr(driver, "PROBE_SECONDS", 0.05)
            await disk.look()
        assert disk.described is None
        for name in ("CreateVolume", "Probe"):
            (hold / name).unlink()
        assert (await making).info is not None
        await disk.look()
        assert disk.described is not None
        disk.close()


class Half(Driver):
    """One part of a driver that is two programs."""

    part = ""

    def handler(self, path: str, answer: Answer, *types: Any) -> Callable[[Any], Awaitable[None]]:
        def unserved(_: Any) -> Any:
            raise GRPCError(Status.UNIMPLEMENTED, f"unknown service {path}")

        return super().handler(path, answer if path.startswith((self.part, "Identity")) else unserved, *types)


class Controller(Half):
    part = "Controller"


class Mounter(Half):
    part = "Node"


async def test_a_driver_of_two_programs(node: Node) -> None:
    order = Order(verb=Verb.CREATE, id="v", spec=SPEC)
    async with node.up(Controller):
        assert (await node.volumes.carry_out(order)).error == ""
        assert node.volumes.described == (CSIDriver(name="disk", controls=True),)
    node.volumes.close()
    other = CSIVolumes({"disk": node.socket}, Path(node.socket).parent)
    async with node.up(Mounter):
        await other.carry_out(order)
        assert other.described == (CSIDriver(name="disk", node_id="csi-n1", topology={"rack": "1"}),)
        other.close()


class Plain(Driver):
    """A driver without a controller: its volumes are there, by name."""

    def plugin(self, _: Any) -> Any:
        return type(super().plugin(None))()


async def test_a_driver_without_a_controller_has_its_volumes_already(node: Node) -> None:
    async with node.up(Plain):
        made = await node.volumes.carry_out(Order(verb=Verb.CREATE, id="v", spec=SPEC))
        assert made.info is not None
        assert made.info.volume_id == "papers"
        gone = await node.volumes.carry_out(Order(verb=Verb.DELETE, id="v", spec=SPEC, volume_id="papers"))
        assert gone.error == ""
    assert not (node.storage.root / "calls").exists()


async def test_the_options_of_a_volume_that_is_there_are_its_context(node: Node) -> None:
    """Nodes are told the context, and some drivers take all that they need from it."""
    options = {"server": "nas.example", "share": "/papers"}
    async with node.up(Plain):
        order = Order(verb=Verb.CREATE, id="v", spec=replace(SPEC, driver_opts=options))
        assert (await node.volumes.carry_out(order)).info == VolumeInfo(volume_id="papers", context=options)


async def test_a_volume_that_is_there_is_named_by_its_id_and_never_deleted(node: Node) -> None:
    id = "nas.example#papers"
    options = {"shoal.volume-handle": id, "share": "/papers"}
    order = Order(verb=Verb.CREATE, id="v", spec=replace(SPEC, driver_opts=options))
    async with node.up():
        missing = await node.volumes.carry_out(order)
        assert missing.refused is True
        assert f"there is no volume {id}" in missing.error
        empty = replace(order, spec=replace(SPEC, driver_opts={"shoal.volume-handle": ""}))
        assert "shoal.volume-handle is empty" in (await node.volumes.carry_out(empty)).error
        (node.storage.root / "volumes" / id).mkdir()
        found = await node.volumes.carry_out(order)
        assert found.info == VolumeInfo(volume_id=id, context={"share": "/papers"})
        assert (await node.volumes.carry_out(replace(order, verb=Verb.DELETE, volume_id=id))).error == ""
    assert {call["call"] for call in node.calls()} == {"ValidateVolumeCapabilities"}
