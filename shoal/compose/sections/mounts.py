"""Read the volumes and mounts of a Compose file, and convert them for the API."""

import os
from collections.abc import Callable, Mapping
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.spec import (
    BindOptions,
    ClusterOptions,
    DriverConfig,
    ImageOptions,
    Mount,
    TmpfsOptions,
    VolumeOptions,
)
from cluster.validation.mounts import PROPAGATIONS
from cluster.values import quantities
from shoal.client.stacks.namespace import Namespace
from shoal.compose.sections.outside import external, named
from shoal.compose.syntax import reading
from shoal.compose.syntax.long_form import LongMount, LongVolume, LongVolumeOptions
from shoal.compose.syntax.node import ComposeError, Node

OPTIONS = ("bind", "volume", "tmpfs", "image", "cluster")


def read_volume(key: str, node: Node) -> LongVolume:
    """Read a volume of the file. An external one takes no settings."""
    volume = reading.record(node, LongVolume, {"external": external})
    if "external" not in volume:
        return volume
    if extra := sorted(set(volume) & {"driver", "driver_opts", "labels"}):
        raise ComposeError(node, f'conflicting parameters "external" and {", ".join(map(repr, extra))}')
    return named(key, node, volume)


def reader(folder: Path, home: str | None) -> Callable[[Node], list[LongMount]]:
    """Return a reader of a service's volumes. Relative paths start from `folder`, `~` stands for `home`."""

    def read(item: Node) -> LongMount:
        mount = reading.record(item, LongMount) if isinstance(item.value, dict) else short(item)
        if mount.setdefault("type", "volume") == "bind":
            if "source" not in mount:
                raise ComposeError(item, "invalid bind source: source cannot be empty")
            mount["source"] = _path(mount["source"], folder, home)
        return mount

    return lambda node: reading.items(node, read)


def _path(source: str, folder: Path, home: str | None) -> str:
    """A host's path. One that is absolute stays as it is written."""
    if source.startswith("~") and home is not None:
        source = source.replace("~", home, 1)
    if source.startswith(("/", "\\\\")) or source[1:3] in (":\\", ":/"):
        return source
    return os.path.normpath(os.path.join(folder, source))


def short(item: Node) -> LongMount:
    """Read `/path`, `name:/path` or `./folder:/path:ro`; a drive's letter and its colon belong together."""
    text = reading.text(item)
    parts: list[str] = []
    for part in text.split(":"):
        if parts and len(parts[-1]) == 1 and parts[-1].isalpha():
            parts[-1] += f":{part}"
        else:
            parts.append(part)
    if len(parts) > 3 or not all(parts):
        raise ComposeError(item, f"invalid volume {text!r}: write /path, name:/path or ./folder:/path:ro")
    if len(parts) == 1:
        return {"type": "volume", "target": text}
    source, target = parts[:2]
    on_host = source[0] in "./~" or source.startswith("\\\\") or (source[1:2] == ":" and source[0].isalpha())
    mount: LongMount = {"type": "bind" if on_host else "volume", "source": source, "target": target}
    for option in parts[2].split(",") if len(parts) > 2 else ():
        if option == "ro":
            mount["read_only"] = True
        elif option == "rw":
            mount.pop("read_only", None)
        elif option == "nocopy":
            mount["volume"] = {"nocopy": True}
        elif option in PROPAGATIONS and option:
            mount["bind"] = {"propagation": option}
    return mount


def spec(mount: LongMount, volumes: Mapping[str, LongVolume], namespace: Namespace) -> Mount:
    """Return the mount as the API takes it. Raises InvalidArgument."""
    kind = mount.get("type", "volume")
    for other in OPTIONS:
        if other in mount and other != kind:
            raise InvalidArgument(f"{other} options are incompatible with type {kind}")
    memory = mount.get("tmpfs", {})
    made = Mount(
        type=kind,
        source=mount.get("source", ""),
        target=mount.get("target", ""),
        read_only=mount.get("read_only", False),
        consistency=mount.get("consistency", ""),
        bind_options=replace(BindOptions(), **mount["bind"]) if "bind" in mount else None,
        image_options=ImageOptions(**mount["image"]) if "image" in mount else None,
        tmpfs_options=TmpfsOptions(size_bytes=memory.get("size", 0), mode=memory.get("mode", 0))
        if "tmpfs" in mount
        else None,
    )
    if kind == "cluster":
        return _of_cluster(made, volumes, namespace)
    return (
        _of_volume(made, mount.get("volume", {}), volumes, namespace)
        if kind == "volume" and made.source
        else made
    )


def _of_cluster(made: Mount, volumes: Mapping[str, LongVolume], namespace: Namespace) -> Mount:
    """The mount of a volume of the cluster, which the file names, or of any of a group, which it does not."""
    if not made.source:
        raise InvalidArgument("invalid cluster source: source cannot be empty")
    source = made.source
    if not source.startswith("group:"):
        source = _named(source, volumes).get("name") or namespace.scope(source)
    return replace(made, source=source, cluster_options=ClusterOptions())


def _named(source: str, volumes: Mapping[str, LongVolume]) -> LongVolume:
    """A volume that the file defines."""
    if source not in volumes:
        raise InvalidArgument(f"undefined volume {source!r}: define it under volumes at the top")
    return volumes[source]


def _of_volume(
    made: Mount, given: LongVolumeOptions, volumes: Mapping[str, LongVolume], namespace: Namespace
) -> Mount:
    """The mount of a volume that the file names: one of this stack, or one that exists already."""
    volume = _named(made.source, volumes)
    options = VolumeOptions(no_copy=given.get("nocopy", False), subpath=given.get("subpath", ""))
    if not volume.get("external"):
        driver = None
        if "driver" in volume or "driver_opts" in volume:
            driver = DriverConfig(name=volume.get("driver", ""), options=volume.get("driver_opts"))
        options = replace(options, labels=namespace.labels(volume.get("labels")), driver_config=driver)
    return replace(made, source=volume.get("name") or namespace.scope(made.source), volume_options=options)


def tmpfs(entry: str) -> Mount:
    """Parse a tmpfs mount: `/run` or `/run:size=64m,mode=1777,noexec`. Raises InvalidArgument."""
    target, _, text = entry.partition(":")
    size, mode = 0, 0
    others: list[list[str]] = []
    for option in filter(None, text.split(",")):
        name, _, value = option.partition("=")
        if name == "size":
            size = quantities.size(value)
        elif name == "mode" and value.isdigit() and set(value) <= set("01234567"):
            mode = int(value, 8)
        else:
            others.append(option.split("=", 1))
    made = TmpfsOptions(size_bytes=size, mode=mode, options=others or None) if text else None
    return Mount(type="tmpfs", target=target, tmpfs_options=made)
