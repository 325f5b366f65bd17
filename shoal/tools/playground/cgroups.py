"""Each host has a cgroup of its own, in every hierarchy of the machine (v1, v2 or hybrid).

A host is put in its cgroup and then in a cgroup namespace, so that inside `/` is the host's own: whatever the
daemon creates lies below it, limits work as on a real machine, and `down` finds everything by one name.
"""

import contextlib
import os
import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from cluster.errors import ShoalError
from worker.runtime.resources import controllers
from worker.runtime.resources.cgroups import thaw
from worker.runtime.resources.controllers import LEAF, ROOT

_REMOVE_SECONDS = 60.0
"""A killed process needs the processor once more to end, and a busy machine lets it wait."""
_NOT_FOR_MOUNT = {
    "rw",
    "ro",
    "seclabel",
    "nsdelegate",
    "memory_recursiveprot",
    "favordynmods",
    "xattr",
    "clone_children",
}


@dataclass(frozen=True)
class Hierarchy:
    """A hierarchy is one mounted cgroup file system."""

    mount: Path
    kind: str
    """The file system type is `cgroup` (v1) or `cgroup2`."""
    options: str
    """mount(2) needs these options to mount the hierarchy again: `cpu,cpuacct`, `name=systemd`."""

    @property
    def unified(self) -> bool:
        """Return whether this is the cgroup v2 hierarchy."""
        return self.kind == "cgroup2"


def parse_mountinfo(text: str) -> list[Hierarchy]:
    """Return the cgroup hierarchies in a /proc/PID/mountinfo (proc(5)), each once, under /sys/fs/cgroup.

    Where version 2 has that place for itself, it is the only one: what else is mounted there (some VPN
    clients do so) hides one of its groups.
    """
    by_path: dict[Path, Hierarchy] = {}
    for line in text.splitlines():
        left, _, right = line.partition(" - ")
        mount = Path(left.split()[4])
        kind, _, super_options = right.split(maxsplit=2)
        if kind not in ("cgroup", "cgroup2") or not mount.is_relative_to(ROOT):
            continue
        options = [
            option
            for option in super_options.split(",")
            if option not in _NOT_FOR_MOUNT and not option.startswith("release_agent=")
        ]
        by_path[mount] = Hierarchy(mount, kind, "" if kind == "cgroup2" else ",".join(options))
    if ROOT in by_path:
        return [by_path[ROOT]]
    return list(by_path.values())


def hierarchies() -> list[Hierarchy]:
    """Return the hierarchies that this process sees."""
    return parse_mountinfo(Path("/proc/self/mountinfo").read_text(errors="surrogateescape"))


def _inherit_cpuset(group: Path) -> None:
    """A new v1 cpuset is empty and takes no process until it has CPUs and memory nodes."""
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (group / name).exists() and not (group / name).read_text().strip():
            (group / name).write_text((group.parent / name).read_text())


def create(path: str) -> None:
    """Create the cgroup `path` and its leaf in every hierarchy; groups beside it can have limits.

    Raises:
        OSError: control groups can't be written to here.
    """
    for hierarchy in hierarchies():
        if hierarchy.unified:
            tree = controllers.Hierarchy(hierarchy.mount)
            controllers.delegate(tree, str(PurePosixPath(path).parent))
            tree.make(path)
            tree.make(f"{path}/{LEAF}")
            continue
        group = hierarchy.mount
        for part in path.split("/"):
            group /= part
            group.mkdir(exist_ok=True)
            _inherit_cpuset(group)


def member_lists(path: str, *, leaf: bool) -> list[Path]:
    """Return each hierarchy's `cgroup.procs` of the cgroup `path`, or of its leaf where it has one."""
    return [
        each.mount / path / (LEAF if leaf and each.unified else "") / "cgroup.procs" for each in hierarchies()
    ]


def join(path: str, *, leaf: bool) -> None:
    """Move this process into the cgroup `path`, or into its leaf where the hierarchy has one."""
    for members in member_lists(path, leaf=leaf):
        members.write_text("0")


def enter_leaf_and_delegate(path: str) -> None:
    """From the cgroup `path`, move into its leaf and let its other children use all controllers (v2)."""
    for hierarchy in hierarchies():
        if hierarchy.unified:
            (hierarchy.mount / path / LEAF / "cgroup.procs").write_text("0")
            controllers.hand_on(controllers.Hierarchy(hierarchy.mount), path)


def remaining(path: str) -> list[Path]:
    """Return the directories of the cgroup `path` that exist."""
    return [group for hierarchy in hierarchies() if (group := hierarchy.mount / path).is_dir()]


def wake(path: str) -> None:
    """Thaw paused containers in the cgroup `path`, so that they can be killed."""
    for group in remaining(path):
        thaw(group)


def remove(path: str) -> None:
    """Remove the cgroup `path` with everything below it, deepest first, and end what still runs in it.

    The kernel lets go of a dead process a moment after its exit, so a busy directory is tried again.

    Raises:
        ShoalError: something in it does not end.
    """
    deadline = time.monotonic() + _REMOVE_SECONDS
    while groups := remaining(path):
        try:
            for group in groups:
                for directory in _children_first(group):
                    directory.rmdir()
        except FileNotFoundError:
            continue
        except OSError as error:
            alive = _kill(groups)
            if time.monotonic() > deadline:
                who = f"processes {', '.join(map(str, sorted(alive)))} do not end" if alive else str(error)
                raise ShoalError(
                    f"the control group {path} can't be removed: {who}; once they have ended, "
                    "`shoal playground down` removes the rest"
                ) from error
            time.sleep(0.02)


def _children_first(group: Path) -> Iterator[Path]:
    for directory, _, _ in os.walk(group, topdown=False):
        yield Path(directory)


def _kill(groups: list[Path]) -> set[int]:
    """End every process in the groups but this one, paused or not."""
    alive: set[int] = set()
    for group in groups:
        thaw(group)
        for directory in _children_first(group):
            with contextlib.suppress(OSError):
                alive.update(map(int, (directory / "cgroup.procs").read_text().split()))
    alive -= {0, os.getpid()}
    for pid in alive:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    return alive
