"""Find the volumes that a stack's files no longer name, or hide, for managers that don't. Pure."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from cluster.errors import Conflict
from cluster.extensions.storage.writable_configs import SEED
from cluster.spec import ContainerSpec, Mount, ServiceSpec
from cluster.volumes.empty_volumes import FLAG
from shoal.client.answers import PlannedJson, ServiceJson
from shoal.client.stacks.state import name_of
from shoal.client.typed import spec_of
from shoal.compose.stack import Stack

_NAMED = 5
"""A warning names so many files."""


class HiddenFiles(NamedTuple):
    """A service gets new files over a volume. They are the `first` if tasks wrote all that it has there."""

    service: str
    warning: str
    first: bool


def left_volumes(stack: Stack, deployed: Sequence[ServiceJson], spared: Collection[str]) -> Iterator[str]:
    """Yield a warning for each such volume. The `spared` services are in the files, but inactive."""
    specs = sorted(map(spec_of, deployed), key=lambda spec: spec.name)
    told = {mount.source for each in stack.services for mount in _mounts(each.spec)}
    told.update(mount.source for spec in specs if spec.name in spared for mount in _volumes(spec))
    for spec in specs:
        for mount in _volumes(spec):
            if mount.source not in told:
                told.add(mount.source)
                yield (
                    f"{spec.name} mounts the volume {_shown(mount)} at {mount.target}, but no service in "
                    "the Compose files does. Its data is kept, and is not copied to any other mount"
                )


def _updates(stack: Stack, deployed: Sequence[ServiceJson]) -> list[tuple[ServiceSpec, ServiceSpec]]:
    """Return the stored spec and the new one of each service that has both."""
    present = {name_of(each): each for each in deployed}
    specs = (each.spec for each in stack.services)
    return [(spec_of(present[new.name]), new) for new in specs if new.name in present]


def moved_volumes(stack: Stack, deployed: Sequence[ServiceJson]) -> Iterator[str]:
    """Yield a warning for each volume that a service keeps, but at another path or with another subpath."""
    for old, new in _updates(stack, deployed):
        for mount in _volumes(old):
            places = [_place(each) for each in _volumes(new) if each.source == mount.source]
            if places and _place(mount) not in places:
                yield (
                    f"service {new.name} mounts the volume {_shown(mount)} at {_place(mount)}, and would "
                    f"mount it at {', '.join(places)} instead. The data is kept, but the service would no "
                    "longer find it at the same paths"
                )


def _place(mount: Mount) -> str:
    target = PurePosixPath(mount.target)
    subpath = PurePosixPath(mount.volume_options.subpath if mount.volume_options else "")
    return f"{target} (subpath {subpath})" if subpath.parts else str(target)


def hidden_data(stack: Stack, deployed: Sequence[ServiceJson]) -> Iterator[tuple[str, str]]:
    """Yield a service's name and a warning for each new mount at a path that lies in a volume now, and for
    each folder of the node that becomes a folder of the project, as after `stack deploy`."""
    of_project = stack.namespace.scope("bind.")
    for old, new in _updates(stack, deployed):
        mounted = {PurePosixPath(each.target): each for each in _mounts(old)}
        for mount in _mounts(new):
            target = PurePosixPath(mount.target)
            had = mounted.get(target)
            if had and had.type == "bind" and not had.read_only and mount.source.startswith(of_project):
                warning = (
                    f"service {new.name} mounts the host folder {had.source} at {target}, and would mount "
                    f"the volume {_shown(mount)} instead. The data stays on the node, and is not copied"
                )
                yield new.name, warning
            outer = next((mounted[each] for each in target.parents if each in mounted), None)
            if target not in mounted and outer and outer in _volumes(old) and outer.source != mount.source:
                warning = (
                    f"the new mount at {target} in service {new.name} hides any files that the volume "
                    f"{_shown(outer)} has at that path. That data is kept, and is not copied"
                )
                yield new.name, warning


def hidden_files(stack: Stack, deployed: Sequence[ServiceJson]) -> Iterator[HiddenFiles]:
    """Yield a warning for each volume that a service keeps, and in which it gains configs or secrets."""
    for old, new in _updates(stack, deployed):
        kept = {(each.source, each.target) for each in _volumes(old)}
        for mount in (each for each in _volumes(new) if (each.source, each.target) in kept):
            had = _files_in(old, mount.target)
            if gained := sorted(map(str, _files_in(new, mount.target) - had)):
                more = f" and {len(gained) - _NAMED} more" if len(gained) > _NAMED else ""
                effect = "files would displace" if SEED.get(new.labels) else "read-only files would hide"
                warning = (
                    f"new {effect} anything that service {new.name} has written to "
                    f"{', '.join(gained[:_NAMED])}{more}. The existing data is kept in the volume "
                    f"{_shown(mount)}"
                )
                yield HiddenFiles(new.name, warning, not had)


def anonymous_losses(
    planned: Sequence[PlannedJson], paths: Callable[[], Mapping[str, set[str]]]
) -> list[str]:
    """Return a sentence for each of a plan's services that would leave anonymous volumes behind."""
    replaced = [each["Name"] for each in planned if each["Replaced"] or each["Moves"]]
    seen = paths() if replaced else {}
    return [
        (
            f"service {name} would lose the data in {', '.join(sorted(seen[name]))}, because new tasks do "
            "not reuse the anonymous volumes of the old tasks. Save the data first with `shoal cp`"
        )
        for name in replaced
        if seen.get(name)
    ]


def check_hidden(services: Sequence[str], *, allowed: bool) -> None:
    """Raise Conflict for services that keep a volume, but get new mounts or files over its data."""
    if services and not allowed:
        names = ", ".join(dict.fromkeys(services))
        raise Conflict(f"new mounts or files would hide existing data of {names}").unless(FLAG)


def check_losses(losses: Sequence[str], *, allowed: bool) -> None:
    """Raise Conflict with these sentences about data that an update would lose."""
    if losses and not allowed:
        raise Conflict("\n".join(losses)).unless(FLAG)


def _files_in(spec: ServiceSpec, target: str) -> set[PurePosixPath]:
    """Return the paths of a service's configs and secrets whose nearest mount is that at `target`."""
    container = spec.task_template.container_spec or ContainerSpec()
    mounted = {PurePosixPath(each.target) for each in _mounts(spec)}
    paths = [PurePosixPath("/", each.file.name) for each in container.configs or () if each.file]
    paths += [PurePosixPath("/run/secrets", each.file.name) for each in container.secrets or () if each.file]
    folder = PurePosixPath(target)
    return {path for path in paths if next(filter(mounted.__contains__, path.parents), None) == folder}


def _shown(mount: Mount) -> str:
    """Return a volume's name; N stands for the number of a replica that has its own."""
    name = mount.source.replace("{{.Task.Slot}}", "N")
    return name if name == mount.source else f"{name} (N is a replica's number)"


def _mounts(spec: ServiceSpec) -> list[Mount]:
    return (spec.task_template.container_spec or ContainerSpec()).mounts or []


def _volumes(spec: ServiceSpec) -> list[Mount]:
    return [each for each in _mounts(spec) if each.type in ("", "volume") and each.source]
