"""Find the volumes that a stack's services mount now, and that its files no longer name, or hide. Pure."""

from collections.abc import Collection, Iterator, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from cluster.api.spec_json import spec_json
from cluster.spec import ContainerSpec
from shoal.client.engine.requests import Json
from shoal.client.stacks.state import name_of
from shoal.compose.stack import Stack

_FOLDERS = {"Configs": "/", "Secrets": "/run/secrets"}
_NAMED = 5
"""A warning names so many files."""


class HiddenFiles(NamedTuple):
    """A service gets new files over a volume. They are the `first` if tasks wrote all that it has there."""

    service: str
    words: str
    first: bool


def left_volumes(stack: Stack, deployed: Sequence[Json], spared: Collection[str]) -> Iterator[str]:
    """Yield a warning for each such volume. The `spared` services are in the files, but inactive."""
    containers = (each.spec.task_template.container_spec or ContainerSpec() for each in stack.services)
    told = {mount.source for container in containers for mount in container.mounts or ()}
    told.update(mount["Source"] for each in deployed if name_of(each) in spared for mount in _volumes(each))
    for service in sorted(deployed, key=name_of):
        for mount in _volumes(service):
            if mount["Source"] not in told:
                told.add(mount["Source"])
                yield (
                    f"{name_of(service)} has the volume {_shown(mount)} at {mount['Target']}, but no "
                    "service in the files does: its data is kept, and is not copied to any other mount"
                )


def moved_volumes(stack: Stack, deployed: Sequence[Json]) -> Iterator[str]:
    """Yield a warning for each volume that a service keeps, but at another path or with another subpath."""
    present = {name_of(each): each for each in deployed}
    for spec in (each.spec for each in stack.services if each.spec.name in present):
        new = _volumes({"Spec": spec_json(spec)})
        for mount in _volumes(present[spec.name]):
            places = [_place(each) for each in new if each["Source"] == mount["Source"]]
            if places and _place(mount) not in places:
                yield (
                    f"service {spec.name} has the volume {_shown(mount)} at {_place(mount)}, and would have "
                    f"it at {', '.join(places)}: its data is kept, but is no longer at the same paths"
                )


def _place(mount: Json) -> str:
    target = PurePosixPath(mount["Target"])
    subpath = PurePosixPath((mount.get("VolumeOptions") or {}).get("Subpath") or "")
    return f"{target} (subpath {subpath})" if subpath.parts else str(target)


def hidden_data(stack: Stack, deployed: Sequence[Json]) -> Iterator[tuple[str, str]]:
    """Yield a service's name and a warning for each new mount at a path that lies in a volume now."""
    present = {name_of(each): each for each in deployed}
    for spec in (each.spec for each in stack.services if each.spec.name in present):
        old = {PurePosixPath(each["Target"]): each for each in _mounts(present[spec.name])}
        for mount in (spec.task_template.container_spec or ContainerSpec()).mounts or ():
            target = PurePosixPath(mount.target)
            outer = next((old[each] for each in target.parents if each in old), None)
            if target in old or outer is None:
                continue
            if outer in _volumes(present[spec.name]) and outer["Source"] != mount.source:
                words = (
                    f"the new mount at {target} hides from service {spec.name} whatever the volume "
                    f"{_shown(outer)} has there: that data is kept, and is not copied"
                )
                yield spec.name, words


def hidden_files(stack: Stack, deployed: Sequence[Json]) -> Iterator[HiddenFiles]:
    """Yield a warning for each volume that a service keeps, and in which it gains configs or secrets."""
    present = {name_of(each): each for each in deployed}
    for spec in (each.spec for each in stack.services if each.spec.name in present):
        old, new = present[spec.name], {"Spec": spec_json(spec)}
        kept = {(each["Source"], each["Target"]) for each in _volumes(old)}
        for mount in (each for each in _volumes(new) if (each["Source"], each["Target"]) in kept):
            had = _files_in(old, mount["Target"])
            if gained := sorted(map(str, _files_in(new, mount["Target"]) - had)):
                more = f" and {len(gained) - _NAMED} more" if len(gained) > _NAMED else ""
                words = (
                    f"new read-only files hide from service {spec.name} whatever its tasks have written to "
                    f"{', '.join(gained[:_NAMED])}{more}: that data is kept in the volume {_shown(mount)}"
                )
                yield HiddenFiles(spec.name, words, not had)


def _files_in(service: Json, target: str) -> set[PurePosixPath]:
    """Return the paths of a service's configs and secrets whose nearest mount is that at `target`."""
    container = service["Spec"]["TaskTemplate"].get("ContainerSpec", {})
    mounted = {PurePosixPath(each["Target"]) for each in _mounts(service)}
    paths = (
        PurePosixPath(folder, each["File"]["Name"])
        for part, folder in _FOLDERS.items()
        for each in container.get(part) or ()
        if each.get("File")
    )
    folder = PurePosixPath(target)
    return {path for path in paths if next(filter(mounted.__contains__, path.parents), None) == folder}


def _shown(mount: Json) -> str:
    """Return a volume's name; N stands for the number of a replica that has its own."""
    source: str = mount["Source"]
    name = source.replace("{{.Task.Slot}}", "N")
    return source if name == source else f"{name} (N is a replica's number)"


def _mounts(service: Json) -> list[Json]:
    return list(service["Spec"]["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ())


def _volumes(service: Json) -> list[Json]:
    return [
        each for each in _mounts(service) if each.get("Type", "volume") == "volume" and each.get("Source")
    ]
