"""A small CSI driver, as strict as the specification lets it be: its volumes are folders that hosts share.

Run on a host: `python -m tests.support.csi_driver SOCKET STORAGE NODE [KEY=VALUE…]`, with the places that the
node is in. STORAGE/calls has every call in the order in which they ended. A call waits while
STORAGE/hold/METHOD is there, and fails while STORAGE/fail/METHOD is.
"""

import asyncio
import json
import os
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from grpclib.const import Cardinality, Handler, Status
from grpclib.exceptions import GRPCError
from grpclib.server import Server, Stream

from worker import syscalls
from worker.csi.messages import wire
from worker.runtime.mounts.mountinfo import is_mount_point

Answer = Callable[[Any], Awaitable[Any] | Any]
SINGLE_NODE = (1, 2)
PASSWORD = "password"


def refuse(status: Status, why: str) -> GRPCError:
    return GRPCError(status, why)


def need(value: Any, name: str) -> Any:
    if not value:
        raise refuse(Status.INVALID_ARGUMENT, f"{name} is missing")
    return value


class Storage:
    """What all hosts see: volumes, and to which nodes they are handed."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for name in ("volumes", "attached", "hold", "fail"):
            (root / name).mkdir(parents=True, exist_ok=True)

    def volume(self, id: str) -> Path:
        found = self.root / "volumes" / need(id, "volume_id")
        if not found.is_dir():
            raise refuse(Status.NOT_FOUND, f"there is no volume {id}")
        return found

    def attached(self, id: str) -> set[str]:
        folder = self.root / "attached" / id
        return {each.name for each in folder.iterdir()} if folder.is_dir() else set()

    def staged(self, id: str, node: str) -> Path:
        return self.root / "attached" / id / node / "staged"

    def note(self, call: dict[str, Any]) -> None:
        with (self.root / "calls").open("a") as file:
            file.write(json.dumps(call) + "\n")


class Driver:
    """The three services on one node."""

    def __init__(self, storage: Storage, node: str, places: dict[str, str]) -> None:
        self.storage, self.node, self.places = storage, node, places
        self.busy: set[str] = set()

    def __mapping__(self) -> dict[str, Handler]:
        found = {
            "Identity/Probe": (lambda _: wire.Readiness(), wire.Nothing, wire.Readiness),
            "Identity/GetPluginCapabilities": (self.plugin, wire.Nothing, wire.PluginCapabilities),
            "Controller/ControllerGetCapabilities": (self.controller, wire.Nothing, wire.Capabilities),
            "Controller/CreateVolume": (self.create, wire.CreateVolume, wire.VolumeCreated),
            "Controller/DeleteVolume": (self.delete, wire.DeleteVolume, wire.Nothing),
            "Controller/ValidateVolumeCapabilities": (self.validate, wire.ValidateVolume, wire.Validated),
            "Controller/ControllerPublishVolume": (
                self.attach,
                wire.ControllerPublish,
                wire.ControllerPublished,
            ),
            "Controller/ControllerUnpublishVolume": (self.detach, wire.ControllerUnpublish, wire.Nothing),
            "Node/NodeGetInfo": (self.info, wire.Nothing, wire.NodeInfo),
            "Node/NodeGetCapabilities": (self.stages, wire.Nothing, wire.Capabilities),
            "Node/NodeStageVolume": (self.stage, wire.NodeStage, wire.Nothing),
            "Node/NodeUnstageVolume": (self.unstage, wire.NodeUnstage, wire.Nothing),
            "Node/NodePublishVolume": (self.publish, wire.NodePublish, wire.Nothing),
            "Node/NodeUnpublishVolume": (self.unpublish, wire.NodeUnpublish, wire.Nothing),
        }
        return {
            f"/csi.v1.{path}": Handler(self.handler(path, *each), Cardinality.UNARY_UNARY, *each[1:])
            for path, each in found.items()
        }

    def handler(self, path: str, answer: Answer, *_: Any) -> Callable[[Stream[Any, Any]], Awaitable[None]]:
        name = path.partition("/")[2]

        async def handle(stream: Stream[Any, Any]) -> None:
            request = await stream.recv_message()
            volume = getattr(request, "volume_id", "") or getattr(request, "name", "")
            if volume in self.busy:
                self.storage.note({"call": name, "volume": volume, "node": self.node, "error": "busy"})
                raise refuse(Status.ABORTED, "an operation for the volume is pending")
            call = {"call": name, "volume": volume, "node": getattr(request, "node_id", "") or self.node}
            if volume:
                self.busy.add(volume)
            try:
                while (self.storage.root / "hold" / name).exists():
                    await asyncio.sleep(0.05)
                if (self.storage.root / "fail" / name).exists():
                    raise refuse(Status.INTERNAL, f"{name} fails today")
                found = answer(request)
            except GRPCError as error:
                self.storage.note({**call, "error": error.message})
                raise
            finally:
                self.busy.discard(volume)
            if volume:
                self.storage.note(call)
            await stream.send_message(found)

        return handle

    # --- what it can do -----------------------------------------------------------------------------------

    def plugin(self, _: Any) -> Any:
        return wire.PluginCapabilities(capabilities=[{"service": {"type": kind}} for kind in (1, 2)])

    def controller(self, _: Any) -> Any:
        return wire.Capabilities(capabilities=[{"rpc": {"type": kind}} for kind in (1, 2)])

    def stages(self, _: Any) -> Any:
        return wire.Capabilities(capabilities=[{"rpc": {"type": 1}}])

    def info(self, _: Any) -> Any:
        return wire.NodeInfo(node_id=f"csi-{self.node}", topology={"segments": self.places})

    # --- the controller -----------------------------------------------------------------------------------

    def create(self, request: Any) -> Any:
        id = f"vol-{need(request.name, 'name')}"
        need(request.capabilities, "volume_capabilities")
        wanted = {"parameters": dict(request.parameters), "bytes": request.capacity.required_bytes}
        folder = self.storage.root / "volumes" / id
        known = folder.with_suffix(".json")
        if known.exists() and json.loads(known.read_text()) != wanted:
            raise refuse(Status.ALREADY_EXISTS, f"{id} is another volume")
        if request.capacity.required_bytes > 1 << 40:
            raise refuse(Status.OUT_OF_RANGE, "the storage has no such disk")
        if "secret" in request.parameters and request.secrets.get(PASSWORD) != request.parameters["secret"]:
            raise refuse(Status.UNAUTHENTICATED, "wrong password")
        folder.mkdir(exist_ok=True)
        known.write_text(json.dumps(wanted))
        places = list(request.topology.preferred) or list(request.topology.requisite)
        volume = wire.Volume(
            volume_id=id, capacity_bytes=request.capacity.required_bytes, context={"made-on": self.node}
        )
        volume.topology.extend(places[:1])
        return wire.VolumeCreated(volume=volume)

    def delete(self, request: Any) -> Any:
        id = need(request.volume_id, "volume_id")
        if nodes := self.storage.attached(id):
            raise refuse(Status.FAILED_PRECONDITION, f"the volume is in use on {nodes}")
        folder = self.storage.root / "volumes" / id
        folder.with_suffix(".json").unlink(missing_ok=True)
        if folder.exists():
            folder.rename(folder.with_suffix(".deleted"))
        return wire.Nothing()

    def validate(self, request: Any) -> Any:
        self.storage.volume(request.volume_id)
        capabilities = need(request.capabilities, "volume_capabilities")
        return wire.Validated(confirmed={"context": request.context, "capabilities": capabilities})

    def attach(self, request: Any) -> Any:
        self.storage.volume(request.volume_id)
        node, mode = (
            need(request.node_id, "node_id"),
            need(request.capability.access_mode.mode, "access_mode"),
        )
        others = self.storage.attached(request.volume_id) - {node}
        if mode in SINGLE_NODE and others:
            raise refuse(Status.FAILED_PRECONDITION, f"the volume is on {others}")
        (self.storage.root / "attached" / request.volume_id / node).mkdir(parents=True, exist_ok=True)
        return wire.ControllerPublished(context={"device": f"{request.volume_id}@{node}"})

    def detach(self, request: Any) -> Any:
        id, node = need(request.volume_id, "volume_id"), need(request.node_id, "node_id")
        if self.storage.staged(id, node).exists():
            raise refuse(Status.FAILED_PRECONDITION, f"the volume is mounted on {node}")
        if node in self.storage.attached(id):
            (self.storage.root / "attached" / id / node).rmdir()
        return wire.Nothing()

    # --- the node -----------------------------------------------------------------------------------------

    def stage(self, request: Any) -> Any:
        source, me = self.storage.volume(request.volume_id), f"csi-{self.node}"
        if request.publish_context.get("device") != f"{request.volume_id}@{me}":
            raise refuse(Status.INVALID_ARGUMENT, f"this is not the device of {me}")
        if me not in self.storage.attached(request.volume_id):
            raise refuse(Status.FAILED_PRECONDITION, "the volume is not attached to this node")
        place = Path(need(request.staging_path, "staging_target_path"))
        if not place.is_dir():
            raise refuse(Status.INVALID_ARGUMENT, f"{place} is no folder")
        if not is_mount_point(place):
            syscalls.mount(str(source), str(place), "", syscalls.MS_BIND)
        self.storage.staged(request.volume_id, me).touch()
        return wire.Nothing()

    def unstage(self, request: Any) -> Any:
        place, me = Path(need(request.staging_path, "staging_target_path")), f"csi-{self.node}"
        if is_mount_point(place):
            syscalls.unmount(str(place), 0)
        self.storage.staged(request.volume_id, me).unlink(missing_ok=True)
        return wire.Nothing()

    def publish(self, request: Any) -> Any:
        staged, target = (
            Path(need(request.staging_path, "staging_path")),
            Path(need(request.target_path, "target")),
        )
        if not is_mount_point(staged):
            raise refuse(Status.FAILED_PRECONDITION, "the volume is not staged")
        target.mkdir(exist_ok=True)
        if not is_mount_point(target):
            syscalls.mount(str(staged), str(target), "", syscalls.MS_BIND)
        return wire.Nothing()

    def unpublish(self, request: Any) -> Any:
        target = Path(need(request.target_path, "target_path"))
        if is_mount_point(target):
            syscalls.unmount(str(target), 0)
        if target.is_dir():
            target.rmdir()
        return wire.Nothing()


async def main(socket: str, storage: str, node: str, *places: str) -> None:
    Path(socket).unlink(missing_ok=True)
    driver = Driver(Storage(Path(storage)), node, dict(each.split("=", 1) for each in places))
    server = Server([driver])
    await server.start(path=socket)
    print("ready", os.getpid(), flush=True)
    await server.wait_closed()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
