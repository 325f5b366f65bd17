"""A client whose volumes follow their tasks, and the promises about what is in them (docs/storage.md)."""

from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING, Any

from cluster.errors import ShoalError
from cluster.following import DRIVER, volumes_of
from cluster.objects import FollowingVolume, Node, Service, StoreObject
from cluster.states import NodeState
from manager.following.decide import lost, using
from manager.store import View
from tests.simulator.folders import TORN, Content, Folder
from tests.simulator.workload import OwnService

if TYPE_CHECKING:
    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container
    from tests.simulator.world import World

NAME = "data"


class Writer(OwnService):
    """Moves and updates its service; now and then it removes it with its volume, and begins anew."""

    part, number = "following", 194

    def spec(self) -> dict[str, Any]:
        options = {"copies": self.rng.choice("01112"), "every": self.rng.choice(("10s", "30s"))}
        mount = {
            "Type": "volume",
            "Source": NAME + "-{{.Task.Slot}}",
            "Target": "/data",
            "VolumeOptions": {"DriverConfig": {"Name": DRIVER, "Options": options}},
        }
        image = self.rng.choice(("steady:1", "steady:1", "slow:1"))
        return {
            "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": [mount]}},
            "Mode": {"Replicated": {"Replicas": self.rng.choice((1, 1, 2))}},
        }

    async def act(self) -> None:
        await self.rng.choices((self.move, self.new_version, self.give_up), (6, 3, 1))[0]()

    async def give_up(self) -> None:
        """`docker service rm`, then `docker volume rm` on some node."""
        await self.end()
        node = self.rng.choice(self.world.nodes)
        if node.agent is not None and node.agent.alive and node.following is not None:
            node.agent.start(_remove(node.following, f"{NAME}-1"), "volume rm")


async def _remove(following: Any, name: str) -> None:
    with suppress(ShoalError):
        await following.remove(name)


@dataclass
class Present:
    """What a volume's last task has left in it, and where."""

    generation: int
    content: Content = ()
    folder: Folder | None = None
    lost: bool = False
    """Its node has counted as down since, so that a copy may take its place."""


class ContentPromises:
    """Called where containers start and write, and where a copy takes the place of a content."""

    def __init__(self, checks: "Checks") -> None:
        self._checks = checks
        self._numbers = count(1)
        self._present: dict[str, Present] = {}

    def committed(self, old: StoreObject | None, new: StoreObject | None, view: View) -> None:
        """An object was written."""
        if isinstance(new, FollowingVolume) and new.removed:
            self._present[new.id] = Present(new.generation)
        elif isinstance(old, FollowingVolume) and new is None:
            self._present.pop(old.id, None)
        elif isinstance(old, Node | FollowingVolume):
            for name, present in self._present.items():
                volume = view.get(FollowingVolume, name)
                if volume is not None and volume.node_id and not _ready(view, volume.node_id):
                    present.lost = True

    def started(self, container: "Container") -> None:
        """It finds all that the task before it wrote; after the loss of a node, what there once was."""
        for name in volumes_of(container.task):
            folder, view = container.machine.folders.get(name), self._checks.newest()
            volume = view.get(FollowingVolume, name)
            if volume is None and view.get(Node, container.task.node_id) is None:
                continue  # it was starting while its node was removed, and then the volume
            present = self._present.setdefault(name, Present(0))
            if folder.owned < present.generation:
                continue  # its node was cut off, and does not know that another task has the volume
            if any(each.running and each is not container for each in folder.users()):
                self._checks.violated(f"{container.task.name} and another task write to one folder of {name}")
            if present.content or not folder.brought:
                self._compare(container, folder, present)
            late = volume is None or volume.generation > folder.owned or not _ready(view, volume.node_id)
            self._present[name] = Present(folder.owned, folder.content, folder, lost=late)
            self.writes(folder)

    def _compare(self, container: "Container", folder: Folder, present: Present) -> None:
        found, who = folder.content, f"{container.task.name} on {folder.machine.name}"
        if found != (present.content[: len(found)] if present.lost else present.content):
            self._checks.violated(f"{who} finds {found} in {folder.name}, which had {present.content}")
        before = present.folder.users() if present.folder not in (None, folder) and not present.lost else ()
        if any(each.running for each in before):
            self._checks.violated(f"{who} has {folder.name}, and the task before it runs")

    def ended(self, container: "Container") -> None:
        """Its last write, unless it stood still."""
        for name in () if container.frozen else volumes_of(container.task):
            self.writes(container.machine.folders.get(name))

    def writes(self, folder: Folder) -> None:
        """A container that runs writes once more."""
        folder.content += (next(self._numbers),)
        present = self._present.get(folder.name)
        if present is not None and present.folder is folder:
            present.content = folder.content

    def replaced(self, folder: Folder) -> None:
        """A copy is of one moment, and is not put below a container that runs."""
        if TORN in folder.content:
            self._checks.violated(f"the copy of {folder.name} on {folder.machine.name} is not of one moment")
        present = self._present.get(folder.name)
        if present is not None and present.folder is folder:
            if any(each.running for each in folder.users()):
                self._checks.violated(f"{folder.name} on {folder.machine.name} is replaced while it is used")
            present.folder = None


def _ready(view: View, node_id: str) -> bool:
    node = view.get(Node, node_id)
    return node is not None and node.status.state is NodeState.READY


def copying(view: View) -> bool:
    """Whether copies are made from time to time, or old ones may be removed."""
    return any(each.receivers or len(each.folders) > 1 for each in view.all(FollowingVolume))


def without_content(view: View, service: Service) -> bool:
    """Whether a task of the service waits for a node that was removed with the only content."""
    names = {name for task in view.tasks_of_service(service.id) for name in volumes_of(task)}
    return any(each.id in names and lost(view.by_id(Node), each) for each in view.all(FollowingVolume))


def uncopied(world: "World", view: View) -> str:
    """A volume in use that has fewer copies than it should, or a removed one that is left, or a content that
    the managers don't know of; empty if none."""
    for node in world.nodes:
        for name, folder in node.machine.folders.by_name.items():
            known = view.get(FollowingVolume, name)
            listed = known is not None and node.node_id in known.folders
            if folder.content and not (listed or folder.brought or node.gone):
                return f"{node.name} has a content of volume {name}, and nobody knows"
    for volume in view.all(FollowingVolume):
        if volume.removed:
            return f"volume {volume.id} is removed, and {volume.folders} have it still"
        if using(view, volume) is None:
            continue
        hosts = [world.node_of(each.node_id) for each in volume.copies]
        copies = sum(host is not None and volume.id in host.machine.folders.by_name for host in hosts)
        if copies < min(volume.most_copies, len(world.nodes) - 1):
            return f"volume {volume.id} has {copies} of {volume.most_copies} copies"
    return ""
