"""Parses and validates Container Device Interface (CDI) specs, and looks up their devices.

https://github.com/cncf-tags/container-device-interface, SPEC.md, version 1.1.0.
"""

import os
import re
import stat
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import chain
from pathlib import Path

import msgspec

from cluster.api.field_case import spelled
from cluster.errors import InvalidArgument, NotImplementedHere, ShoalError
from cluster.values import text_file
from worker.model.edits import Edits, Part, joined

FOLDERS = ("/etc/cdi", "/var/run/cdi")
"""CDI specs are read from these directories; a later one takes precedence."""
VERSIONS = ("0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "1.0.0", "1.1.0")
_NAME = re.compile(r"[A-Za-z]([\w.-]*[A-Za-z0-9])?", re.ASCII)
_DEVICE = re.compile(r"[A-Za-z0-9]([\w.:-]*[A-Za-z0-9])?", re.ASCII)
_POINTS = ("prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop")


class IntelRdt(Part, frozen=True):
    """Intel RDT settings allocate shares of the CPU's cache and memory bandwidth."""

    clos_id: str = msgspec.field(default="", name="closID")
    l3_cache_schema: str = ""
    mem_bw_schema: str = ""
    schemata: tuple[str, ...] = ()
    enable_monitoring: bool = False


class NetDevice(Part, frozen=True):
    """A network interface of the host is moved into the container."""

    host_interface_name: str
    name: str


class ContainerEdits(Edits, frozen=True):
    """A CDI spec adds these edits to a container, including those that Shoal does not support."""

    intel_rdt: IntelRdt | None = None
    net_devices: tuple[NetDevice, ...] = ()


class Device(Part, frozen=True):
    """A CDI spec declares a device with a name and container edits."""

    name: str
    container_edits: ContainerEdits = ContainerEdits()
    annotations: dict[str, str] = {}


class CDISpec(Part, frozen=True):
    """A CDI spec is one file. Its own `container_edits` apply with each of its devices."""

    cdi_version: str
    kind: str
    devices: tuple[Device, ...] = ()
    container_edits: ContainerEdits = ContainerEdits()
    annotations: dict[str, str] = {}

    @property
    def vendor(self) -> str:
        """Return the vendor: the part of `kind` before the slash."""
        return self.kind.partition("/")[0]


@dataclass(frozen=True)
class SpecFile:
    """A spec file has a path, its directory's priority, and its content or an error message."""

    path: str
    priority: int
    content: CDISpec | str


@dataclass(frozen=True)
class CDIRegistry:
    """This registry holds all current CDI devices by fully qualified name (vendor.com/class=name)."""

    devices: Mapping[str, tuple[CDISpec, Device]] = field(default_factory=dict)
    vendors: frozenset[str] = frozenset()
    faults: Mapping[str, str] = field(default_factory=dict)
    """This maps the path of each unusable spec to its error."""


def parse(text: str) -> CDISpec:
    """Parse a CDI spec in YAML or JSON. Raises InvalidArgument."""
    if not text.strip():
        raise InvalidArgument("the file is empty")
    from worker.containers.devices import cdi_yaml  # most nodes have no spec, and need no YAML parser

    try:
        spec = msgspec.convert(spelled(cdi_yaml.load(text), CDISpec), CDISpec, strict=False)
    except RecursionError as error:
        raise InvalidArgument("this is nested too deeply") from error
    except (msgspec.ValidationError, UnicodeError) as error:
        raise InvalidArgument(str(error)) from error
    _check(spec)
    return spec


def _check(spec: CDISpec) -> None:
    version = spec.cdi_version.removeprefix("v")
    min_version = _min_version(spec)
    if version not in VERSIONS or VERSIONS.index(version) < VERSIONS.index(min_version):
        raise InvalidArgument(f'cdiVersion "{spec.cdi_version}" is not from {min_version} to {VERSIONS[-1]}')
    vendor, _, kind = spec.kind.partition("/")
    if not _NAME.fullmatch(vendor) or not _NAME.fullmatch(kind):
        raise InvalidArgument(f'kind "{spec.kind}" is not of the form vendor.com/class')
    if not spec.devices:
        raise InvalidArgument("there are no devices")
    _check_edits(spec.container_edits)
    names = set()
    for device in spec.devices:
        if not _DEVICE.fullmatch(device.name) or device.name in names:
            raise InvalidArgument(f'device name "{device.name}" is invalid, or there twice')
        names.add(device.name)
        if device.container_edits == ContainerEdits():
            raise InvalidArgument(f'device "{device.name}" has no containerEdits')
        _check_edits(device.container_edits)


def _check_edits(edits: ContainerEdits) -> None:
    for text in chain(edits.env, *(hook.env for hook in edits.hooks)):
        if text.find("=") < 1:
            raise InvalidArgument(f'environment variable "{text}" is not NAME=VALUE')
    for node in edits.device_nodes:
        if not node.path or node.type not in ("", "b", "c", "u", "p"):
            raise InvalidArgument(
                f'device node "{node.path}" lacks a path, or has the wrong type "{node.type}"'
            )
        if node.permissions.strip("rwm"):
            raise InvalidArgument(
                f'device node "{node.path}": permissions "{node.permissions}" are not of r, w, m'
            )
    for mount in edits.mounts:
        if not mount.host_path or not mount.container_path:
            raise InvalidArgument("a mount needs hostPath and containerPath")
    for hook in edits.hooks:
        if hook.hook_name not in _POINTS or not hook.path:
            raise InvalidArgument(
                f'hook "{hook.hook_name}" is not one of {", ".join(_POINTS)}, or lacks a path'
            )


def _min_version(spec: CDISpec) -> str:
    """The version that brought the newest of what is used."""
    edits = (spec.container_edits, *(device.container_edits for device in spec.devices))
    shares = [each.intel_rdt for each in edits if each.intel_rdt is not None]
    if any(each.net_devices for each in edits) or any(s.schemata or s.enable_monitoring for s in shares):
        return "1.1.0"
    if shares or any(each.additional_gids for each in edits):
        return "0.7.0"
    annotated = spec.annotations or any(device.annotations for device in spec.devices)
    if annotated or "." in spec.kind.partition("/")[2]:
        return "0.6.0"
    numbered = any(device.name[:1].isdigit() for device in spec.devices)
    if numbered or any(node.host_path for each in edits for node in each.device_nodes):
        return "0.5.0"
    return "0.4.0" if any(mount.type for each in edits for mount in each.mounts) else "0.3.0"


def known(files: Iterable[SpecFile]) -> CDIRegistry:
    """Merge spec files into a registry. A later folder's device replaces an earlier one's of the same name;
    two in one folder hide each other."""
    faults: dict[str, str] = {}
    vendors: set[str] = set()
    places: dict[str, SpecFile] = {}
    devices: dict[str, tuple[CDISpec, Device]] = {}
    twice: set[str] = set()
    for file in files:
        if isinstance(file.content, str):
            faults[file.path] = file.content
            continue
        vendors.add(file.content.vendor)
        for device in file.content.devices:
            name = f"{file.content.kind}={device.name}"
            other = places.get(name)
            if other is not None and other.priority == file.priority:
                twice.add(name)
                faults[file.path] = f"{name} is in {other.path}, too"
            places[name], devices[name] = file, (file.content, device)
    return CDIRegistry(
        {name: devices[name] for name in sorted(devices.keys() - twice)}, frozenset(vendors), faults
    )


def edits(specs: CDIRegistry, names: Sequence[str]) -> Edits:
    """Return the container edits of these devices: each spec's own edits once, then each device's."""
    missing = [name for name in names if name not in specs.devices]
    if missing:
        faults = "".join(f"; {path} can't be used: {why}" for path, why in specs.faults.items())
        raise ShoalError(
            f"CDI device injection failed: unresolvable CDI devices {', '.join(missing)}{faults}"
        )
    parts: list[ContainerEdits] = []
    for name in names:
        description, device = specs.devices[name]
        if not any(description.container_edits is part for part in parts):
            parts.append(description.container_edits)
        parts.append(device.container_edits)
    if any(part.intel_rdt or part.net_devices for part in parts):
        raise NotImplementedHere(
            f"this version of Shoal does not offer intelRdt and netDevices, which {', '.join(names)} asks for"
        )
    return joined(parts)


def read(folders: Sequence[str]) -> CDIRegistry:
    """Read the CDI specs in these directories. A directory may be missing; other errors go to `faults`."""
    return known(chain.from_iterable(_files(number, folder) for number, folder in enumerate(folders)))


def _files(priority: int, folder: str) -> Iterable[SpecFile]:
    try:
        entries = sorted(os.scandir(folder), key=lambda entry: entry.name)
    except FileNotFoundError:
        return
    except OSError as error:
        yield SpecFile(folder, priority, error.strerror or str(error))
        return
    for entry in entries:
        if entry.name.endswith((".json", ".yaml")) and not entry.is_dir(follow_symlinks=False):
            yield SpecFile(entry.path, priority, _content(entry.path))


def _content(path: str) -> CDISpec | str:
    try:
        info = os.stat(path)
        if not stat.S_ISREG(info.st_mode):
            return "not a file"
        return _parsed(path, info.st_ino, info.st_size, info.st_mtime_ns)
    except OSError as error:
        return error.strerror or str(error)


@lru_cache(256)
def _parsed(path: str, inode: int, size: int, changed_at: int) -> CDISpec | str:
    """A file's content, read anew when the file is another."""
    try:
        return parse(text_file.decode(Path(path).read_bytes(), path))
    except InvalidArgument as error:
        return str(error)
