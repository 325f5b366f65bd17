"""Resolves a standalone container's `-v`, `--mount`, `--tmpfs` and `--volumes-from`."""

from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.spec import BindOptions, DriverConfig, Mount, TmpfsOptions, VolumeOptions
from cluster.values.quantities import size as bytes_of
from worker.containers.request import HostConfig, Settings
from worker.images.model import Image
from worker.model.container import ContainerConfig, MountKind, MountPoint
from worker.model.id_map import IdMap
from worker.volumes.mounts import normal_target, resolve_mounts
from worker.volumes.store import VolumeStore

_PROPAGATIONS = {"private", "rprivate", "shared", "rshared", "slave", "rslave"}


def wanted_mounts(host: HostConfig) -> list[Mount]:
    """Return the mounts that a HostConfig requests. Raises InvalidArgument."""
    wanted = [_bind(text, host.volume_driver) for text in host.binds or ()]
    wanted += host.mounts or ()
    wanted += [_tmpfs(target, options) for target, options in (host.tmpfs or {}).items()]
    return wanted


def resolve(
    identifier: str,
    settings: Settings,
    host: HostConfig,
    volumes: VolumeStore,
    find: Callable[[str], ContainerConfig],
    image: Callable[[str], Image],
    ids: IdMap | None,
) -> tuple[MountPoint, ...]:
    """Return a container's mount points, and create and acquire its volumes.

    `find` gives another container, `image` one that is on this node; `ids` are those of its user namespace.
    """
    own = wanted_mounts(host)
    taken = {normal_target(mount.target) for mount in own}
    lent = [
        point for point in _lent(host.volumes_from or (), find) if normal_target(point.target) not in taken
    ]
    taken |= {normal_target(point.target) for point in lent}
    anonymous = [target for target in settings.volumes or {} if normal_target(target) not in taken]
    images = {mount.source: image(mount.source) for mount in own if mount.type == "image"}
    owner = (0, 0) if ids is None else ids.root
    points = resolve_mounts(identifier, own, anonymous, volumes, images, owner)
    for point in lent:
        if point.volume_name:
            volumes.acquire(point.volume_name, identifier)
    return points + tuple(lent)


def _lent(names: Iterable[str], find: Callable[[str], ContainerConfig]) -> list[MountPoint]:
    """The mounts of other containers, the last of a target winning."""
    by_target: dict[str, MountPoint] = {}
    for text in names:
        name, _, mode = text.partition(":")
        if mode not in ("", "ro", "rw", "z", "Z"):
            raise InvalidArgument(f"invalid volume specification: '{text}'")
        try:
            lender = find(name)
        except NotFound as error:  # to a 404 the docker command answers with a pull of the image
            raise InvalidArgument(str(error)) from error
        for point in lender.mounts:
            if point.kind is not MountKind.TMPFS:
                read_only = point.read_only or mode == "ro"
                by_target[normal_target(point.target)] = replace(point, read_only=read_only, copy_up=False)
    return list(by_target.values())


def _bind(text: str, driver: str) -> Mount:
    """`[SOURCE:]TARGET[:OPTIONS]`: an absolute source is a path of the host, any other a volume."""
    parts = text.split(":")
    if len(parts) == 1:
        parts = ["", *parts]
    if len(parts) > 3 or not parts[1]:
        raise InvalidArgument(f"invalid volume specification: '{text}'")
    source, target = parts[0], parts[1]
    options = _options(text, parts[2] if len(parts) == 3 else "")
    if not target.startswith("/"):
        raise InvalidArgument(
            f"invalid volume specification: '{text}': invalid mount config for type \"volume\": "
            f"invalid mount path: '{target}' mount path must be absolute"
        )
    read_only = "ro" in options
    propagation = next((option for option in options if option in _PROPAGATIONS), "")
    if source.startswith("/"):
        bind = BindOptions(propagation=propagation, create_mountpoint=True)
        return Mount(type="bind", source=source, target=target, read_only=read_only, bind_options=bind)
    volume = VolumeOptions(
        no_copy="nocopy" in options, driver_config=DriverConfig(name=driver) if driver else None
    )
    return Mount(type="volume", source=source, target=target, read_only=read_only, volume_options=volume)


def _options(text: str, given: str) -> Sequence[str]:
    options = [option for option in given.split(",") if option]
    for option in options:
        if option not in {"ro", "rw", "z", "Z", "nocopy", *_PROPAGATIONS}:
            raise InvalidArgument(f"invalid volume specification: '{text}': invalid mode: {given}")
    return options


def _tmpfs(target: str, text: str) -> Mount:
    size, mode, read_only, rest = 0, 0, False, []
    for option in filter(None, text.split(",")):
        name, _, value = option.partition("=")
        if name == "size" and not value.endswith("%"):  # a share of the memory, which the kernel reckons
            size = bytes_of(value)
        elif name == "mode":
            if not value or set(value) - set("01234567"):
                raise InvalidArgument(f"invalid tmpfs option {option!r} of {target}: mode is octal")
            mode = int(value, 8)
            if not mode:  # in the field, 0 would mean the default
                rest.append([name, value])
        elif name == "ro":
            read_only = True
        elif name != "rw":
            rest.append([name, value] if value else [name])
    options = TmpfsOptions(size_bytes=size, mode=mode, options=rest or None)
    return Mount(type="tmpfs", target=target, read_only=read_only, tmpfs_options=options)
