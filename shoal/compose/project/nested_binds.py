"""Let services share files through project folders that lie inside each other.

Each bound folder becomes a volume of its own, and a volume can't contain another. So a service that binds
the *outer* folder, such as `./data`, gets an *implied* mount of each *inner* folder that some service binds,
such as `./data/db`, at that folder's place. Every service then sees the same file at each project path.
"""

from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from cluster.inputs.specs import files_of, mount_at
from cluster.spec import ServiceSpec
from cluster.volumes.host_folders import looks_like_file
from shoal.compose.project.origin import shown
from shoal.compose.project.translation import Translation
from shoal.compose.syntax.long_form import LongMount, LongService


class _Bind(NamedTuple):
    """The service with this key binds a path of the user's machine."""

    service: str
    mount: LongMount

    @property
    def path(self) -> Path:
        return self.mount["path"]


def is_implied(mount: LongMount) -> bool:
    """Return whether a bind is an implied mount. No bind of a Compose file has a volume's options."""
    return mount["type"] == "bind" and "volume" in mount


def add_implied_mounts(work: Translation, is_users: Callable[[LongMount], bool]) -> None:
    """Add the implied mounts to all services. `is_users` tells a bind of the project from one of a node."""
    services = {**work.services, **work.inactive}
    binds = [
        _Bind(name, mount)
        for name, given in services.items()
        for mount in given.get("volumes", ())
        if mount["type"] == "bind" and is_users(mount)
    ]
    own_targets = {name: set(_mount_points(given)) for name, given in services.items()}
    for outer, inner in _nested(work, binds):
        target = PurePosixPath(outer.mount["target"], inner.path.relative_to(outer.path).as_posix())
        covering = next(each for each in (target, *target.parents) if each in own_targets[outer.service])
        mounts = services[outer.service]["volumes"]
        if covering != PurePosixPath(outer.mount["target"]) or any(
            e["target"] == str(target) for e in mounts
        ):
            continue
        if _is_wanted(work, binds, outer, inner, str(target)):
            read_only = outer.mount.get("read_only", False)
            # Only the image of a service that binds the inner folder itself may fill the volume.
            mounts.append(
                inner.mount | {"target": str(target), "read_only": read_only, "volume": {"nocopy": True}}
            )
            if outer.service in work.services:
                work.note(
                    outer.service,
                    outer.mount["place"],
                    f"{shown(inner.path, work.folder)} is a volume of its own, mounted at {target}: that "
                    "folder can't be renamed or removed, and hard links can't lead into or out of it",
                )


def _mount_points(given: LongService) -> Iterator[PurePosixPath]:
    yield from (PurePosixPath(mount["target"]) for mount in given.get("volumes", ()))
    yield from (PurePosixPath(entry.partition(":")[0]) for entry in given.get("tmpfs", ()))


def _nested(work: Translation, binds: list[_Bind]) -> Iterator[tuple[_Bind, _Bind]]:
    """Yield each outer bind with each inner folder that a service may write to."""
    written = {each.path for each in binds if not each.mount.get("read_only")}
    by_path: dict[Path, list[_Bind]] = {}
    for each in binds:
        by_path.setdefault(each.path, []).append(each)
    for inner in sorted(binds, key=lambda each: each.path):
        outers = [outer for path in inner.path.parents for outer in by_path.get(path, ())]
        if outers and not written.isdisjoint((inner.path, *inner.path.parents)) and _is_folder(work, inner):
            yield from ((outer, inner) for outer in outers)


def _is_folder(work: Translation, bind: _Bind) -> bool:
    """A path that this checkout lacks may be a file that was deployed before."""
    if bind.path.exists():
        return bind.path.is_dir()
    deployed = _deployed(work, bind.service)
    return not looks_like_file(bind.path.name) and bind.mount["target"] not in files_of(deployed)


def _is_wanted(work: Translation, binds: list[_Bind], outer: _Bind, inner: _Bind, target: str) -> bool:
    """Return whether a service gets an implied mount. Services that are deployed without it stay so.

    If the inner folder's service binds an outer one too, the two volumes may hold different files at that
    place. The implied mount would hide one of the copies.
    """
    if mount_at(_deployed(work, outer.service), target) is not None:
        return True
    if outer.service not in work.services or inner.service not in work.services:
        return False
    was_accepted = any(each.service == inner.service and each.path in inner.path.parents for each in binds)
    if was_accepted and all(mount_at(_deployed(work, e.service), e.mount["target"]) for e in (outer, inner)):
        label = shown(inner.path, work.folder)
        work.note(
            outer.service,
            outer.mount["place"],
            f"{target} does not show the volume of {label}, because the service was deployed with separate "
            f"files there. To share the files, also bind {label} at {target}",
        )
        return False
    return True


def _deployed(work: Translation, service: str) -> ServiceSpec:
    return work.inputs.running.get(f"{work.name}_{service}", ServiceSpec())
