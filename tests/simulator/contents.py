"""The promises about what is in replicated volumes, and who writes to them (docs/concepts/guarantees.md)."""

from dataclasses import dataclass, field
from itertools import count
from typing import TYPE_CHECKING

from cluster.objects import ReplicatedVolume, StoreObject, Task
from manager.audit.volumes import new_failovers
from manager.store import View
from tests.simulator.folders import TORN, Content, Folder
from tests.simulator.numbers import running

if TYPE_CHECKING:
    from tests.simulator.checks import Checks
    from tests.simulator.machine import Container


@dataclass(eq=False)
class Life:
    """A volume from its making to its removal; then another one may have its name."""

    writes: dict[int, int] = field(default_factory=dict)
    """Of each write, the latest generation in which a task has made or found it."""
    failovers: list[int] = field(default_factory=list)
    """The generations that began with a copy."""
    unfenced: int = 0
    """The latest of those that a user forced, or that came with a delay of 0."""


class ContentPromises:
    """Called where containers start and write, and where a content is replaced or deleted."""

    def __init__(self, checks: "Checks") -> None:
        self._checks, self._world = checks, checks.world
        self._numbers = count(1)
        self._lives: dict[str, Life] = {}
        self._given: dict[tuple[str, str], tuple[Life, int]] = {}
        """What the managers have given to tasks, by task id and name: the volume, and its generation."""
        self._brought: set[int] = set()

    def committed(self, old: StoreObject | None, new: StoreObject | None, view: View) -> None:
        """Note that an object was written."""
        if not isinstance(new, ReplicatedVolume) or new.sync is not None:
            return
        if new.removed:
            self._lives.pop(new.id, None)
            return
        life = self._lives.setdefault(new.id, Life())
        if (task := view.get(Task, new.task_id)) is not None and task.node_id == new.node_id:
            self._given[task.id, new.id] = life, new.generation
        if isinstance(old, ReplicatedVolume):
            for failover in new_failovers(old, new):
                self._world.story.note("-", f"{new.id} fails over to {failover.to_host}")
                life.failovers.append(failover.generation)
                if failover.by or not old.delay:
                    life.unfenced = failover.generation

    def joined(self, folder: Folder) -> None:
        """Note that a node has brought a folder into the cluster: a new volume may begin with it."""
        self._brought.update(*folder.contents())

    def started(self, container: "Container") -> None:
        """Check that a container is its volumes' only writer, and finds what was written."""
        for name in container.copied:
            folder, who = container.machine.folders.get(name), _who(container)
            if (container.task.id, name) not in self._given:
                self._checks.violated(f"{who} runs on {name}, which the managers never gave it")
            life, generation = self._given[container.task.id, name]
            self._check_alone(container, name)
            if life is self._lives.get(name):
                self._check_found(who, folder, life, generation)
            self.writes(container, folder)

    def _check_alone(self, container: "Container", name: str) -> None:
        life, generation = self._given[container.task.id, name]
        for _, other in running(self._world):
            if other is container or name not in other.volumes:
                continue
            its_life, its_generation = self._given[other.task.id, name]
            earlier = other if its_generation < generation else container
            grant = earlier.machine.folders.get(name).grant
            unfenced = min(generation, its_generation) < life.unfenced or (grant and not grant.delay)
            if other.machine is container.machine or (its_life is life and not unfenced):
                self._checks.violated(f"two writers of {name}: {_who(container)} and {_who(other)}")

    def _check_found(self, who: str, folder: Folder, life: Life, generation: int) -> None:
        found = set(folder.data.content)
        since = max((each for each in life.failovers if each <= generation), default=0)
        due = {number for number, seen in life.writes.items() if since <= seen <= generation}
        if lacks := sorted(due - found):
            self._checks.violated(f"{who} lacks the writes {lacks} of {folder.name}, without a failover")
        if strange := sorted(found - life.writes.keys() - self._brought):
            self._checks.violated(f"{who} finds the writes {strange} of a removed volume in {folder.name}")
        life.writes.update({number: max(generation, life.writes.get(number, 0)) for number in found})

    def ended(self, container: "Container") -> None:
        """Note a container's last write, unless it stood still."""
        for name in () if container.frozen else container.copied:
            self.writes(container, container.machine.folders.get(name))

    def writes(self, container: "Container", folder: Folder) -> None:
        """Let a container that runs write once more."""
        life, generation = self._given[container.task.id, folder.name]
        number = next(self._numbers)
        folder.data.content += (number,)
        life.writes[number] = generation

    def replaced(self, folder: Folder, old: Content) -> None:
        """Check that a copy is of one moment, and is not put below a container that runs."""
        where = f"{folder.name} on {folder.machine.name}"
        if TORN in folder.data.content:
            self._checks.violated(f"the copy of {where} is not of one moment")
        if any(each.running for each in folder.users()):
            self._checks.violated(f"{where} is replaced while it is used")
        self.deleted(folder, old)

    def deleted(self, folder: Folder, old: Content) -> None:
        """Check that a content that is gone had no write that is nowhere else."""
        left = (content for each in self._folders(folder.name) for content in each.contents())
        if lost := sorted((self._wanted(folder.name) & set(old)).difference(*left)):
            self._checks.violated(f"{folder.machine.name} destroys the writes {lost} of {folder.name}")

    def astray(self, view: View) -> str:
        """Name writes that are neither present nor set aside, or data that the managers don't list."""
        for name in self._lives:
            volume, folders = view.get(ReplicatedVolume, name), self._folders(name)
            if volume is None:
                continue
            owner = self._world.node_of(volume.node_id)
            present = [each for each in folders if owner is None or each.machine is owner.machine]
            kept = [each.data.content for each in present]
            kept += [content for each in folders for content in each.aside.values()]
            if lost := sorted(self._wanted(name).difference(*kept)):
                return f"the writes {lost} of {name} are neither in its present data nor set aside"
        for node in self._world.nodes:
            for folder in () if node.gone else node.machine.folders.all():
                if why := self._unlisted(view.get(ReplicatedVolume, folder.name), node.node_id, folder):
                    return f"{node.name} has {why} of volume {folder.name}, and nobody knows"
        return ""

    def _unlisted(self, volume: ReplicatedVolume | None, node_id: str, folder: Folder) -> str:
        if volume is None:
            return "data" if set().union(*folder.contents()) - self._brought else ""
        listed = {each.id for each in volume.set_aside if each.node_id == node_id}
        aside = (*folder.aside, *folder.machine.kernel.aside.get(folder.name, ()))
        if listed != {each.id for each in aside}:
            return "other set-aside data than is listed"
        return "data" if folder.data.content and node_id not in volume.folders else ""

    def _wanted(self, name: str) -> set[int]:
        return set(self._lives[name].writes) if name in self._lives else set()

    def _folders(self, name: str) -> list[Folder]:
        return list(filter(None, (node.machine.folders.by_name.get(name) for node in self._world.nodes)))


def _who(container: "Container") -> str:
    return f"{container.task.name} on {container.machine.name}"
