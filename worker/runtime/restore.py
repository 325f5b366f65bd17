"""runc restores a container from a checkpoint with CRIU, whichever runtime ran it before.

The control groups of the images are those of the container that the checkpoint was made of, with whole paths.
So CRIU is shown the folder with another file in that place, which names the new container's.

Unless they were written as well, TCP connections ended with the container's processes. They are there again
and closed, and programs treat them as lost.
"""

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from worker import syscalls
from worker.runtime import spawn
from worker.runtime.checkpoint import criu_errors, metadata_of
from worker.runtime.defaults import ContainerDefaults
from worker.runtime.directory import ContainerPaths, write_spec
from worker.runtime.mounts import mounting
from worker.runtime.resources.cgroups import Cgroups
from worker.runtime.resources.controllers import ROOT
from worker.runtime.spawn import OCIProgram

_CONFIGURATION = "org.criu.config"
"""The annotation by which runc and crun find a file of options for CRIU."""
_CGROUPS = "cgroup.img"
_HEADER = 8
"""Two magic numbers are in front of an image's entries."""
_SIZE = 4
_LENGTH_DELIMITED = 2


def program(defaults: ContainerDefaults) -> OCIProgram:
    """Return runc as the runtime for restores: not every crun is built with CRIU."""
    return defaults.runtimes.get("runc") or OCIProgram(spawn.find_program("runc"))


def environment(checkpoint: Path, paths: ContainerPaths, netns: Path | None) -> dict[str, str]:
    """Return the environment in which the OCI runtime finds CRIU. If the checkpoint was made in the
    container's network namespace, a wrapper enters it first; the runtime itself must stay outside."""
    criu = Path(spawn.find_program("criu"))
    if netns is not None and metadata_of(checkpoint).within:
        within = paths.home / "criu"  # below /run it might not be run
        within.mkdir(mode=0o700, exist_ok=True)
        command = shlex.join([spawn.find_program("nsenter"), f"--net={netns}", str(criu)])
        (within / criu.name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (within / criu.name).chmod(0o700)
        criu = within / criu.name
    return {"PATH": f"{criu.parent}:{spawn.PATH}"}


@contextmanager
def prepared(checkpoint: Path, paths: ContainerPaths, cgroups: Cgroups, cgroup: str) -> Iterator[list[str]]:
    """Prepare a bundle for a restore from a checkpoint, and yield the options that conmon needs."""
    configuration = paths.bundle / "criu.conf"
    connections = "tcp-established" if metadata_of(checkpoint).connections else "tcp-close"
    options = (connections, *_criu_options(cgroups, cgroup))
    configuration.write_text("".join(f"{line}\n" for line in options))
    spec = json.loads((paths.bundle / "config.json").read_bytes())
    spec["annotations"][_CONFIGURATION] = str(configuration)
    write_spec(paths, json.dumps(spec).encode())
    images = mounting.make_place(paths.mounts / "checkpoint", directory=True)
    syscalls.mount(str(checkpoint), str(images), "", syscalls.MS_BIND)
    try:
        before = metadata_of(checkpoint).cgroup
        if before and before != cgroup:
            changed = paths.bundle / _CGROUPS
            changed.write_bytes(
                with_cgroup((images / _CGROUPS).read_bytes(), before.encode(), cgroup.encode())
            )
            syscalls.mount(str(changed), str(images / _CGROUPS), "", syscalls.MS_BIND)
        yield ["--restore", str(images)]
    finally:
        syscalls.unmount(str(images))  # with what is mounted in it


def reason(paths: ContainerPaths, checkpoint: Path, image: str) -> str:
    """Return why CRIU could not restore a container of this image; "" if its log says nothing."""
    log = paths.bundle / "restore.log"
    why = criu_errors(log.read_text(errors="replace")) if log.exists() else ""
    other = metadata_of(checkpoint).image
    if why and other not in ("", image):
        why += f" (the checkpoint is of image {other}, the container of {image})"
    return why


def _criu_options(cgroups: Cgroups, cgroup: str) -> Iterator[str]:
    yield from ("ext-unix-sk", "file-locks")
    if not cgroups.unified:  # runc would show the container the groups of all others
        for mount in cgroups.mounts:
            yield f"external mnt[{ROOT / mount.name}]:{mount / cgroup.strip('/')}"


def with_cgroup(image: bytes, before: bytes, after: bytes) -> bytes:
    """Return CRIU's cgroup image with one path replaced by another. Paths occur in it with and without their
    leading slash."""
    entry = _renamed(image[_HEADER + _SIZE :], before.strip(b"/"), after.strip(b"/"))
    return image[:_HEADER] + len(entry).to_bytes(_SIZE, "little") + entry


def _renamed(message: bytes, before: bytes, after: bytes) -> bytes:
    """A message of Protocol Buffers with a path changed in all of its texts.

    A text can't be taken for a message: the fields of this image have numbers below 6, so that no message
    begins with a slash or a letter.
    """
    parts = []
    for head, value in _fields(message):
        if before in value:
            is_text = value.lstrip(b"/").startswith(before)
            value = value.replace(before, after, 1) if is_text else _renamed(value, before, after)
        parts.append(head + (_varint(len(value)) if head[-1] & 7 == _LENGTH_DELIMITED else b"") + value)
    return b"".join(parts)


def _fields(message: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Each field's tag and value. CRIU's image has numbers and what is delimited by its length."""
    at = 0
    while at < len(message):
        tag, start = message[at : at + 1], at + 1
        number, end = _read_varint(message, start)
        if tag[0] & 7 == _LENGTH_DELIMITED:
            yield tag, message[end : end + number]
            at = end + number
        else:
            yield tag, message[start:end]
            at = end


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    """A number, and where it ends."""
    value = shift = 0
    while True:
        value |= (data[at] & 0x7F) << shift
        shift += 7
        at += 1
        if data[at - 1] < 0x80:
            return value, at


def _varint(value: int) -> bytes:
    parts = bytearray()
    while value >= 0x80:
        parts.append(value & 0x7F | 0x80)
        value >>= 7
    parts.append(value)
    return bytes(parts)
