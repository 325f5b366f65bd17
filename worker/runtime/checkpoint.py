"""CRIU (https://criu.org) checkpoints a running container's processes into files.

A checkpoint is a folder: CRIU's images as the OCI runtimes read them, `made-of.json`, and, if it is to leave
this node, `files.tar` with what the container has changed in its image's files. It is written under a hidden
name. CRIU has a shell give it its own while the processes are frozen, and lets them go on or ends them
after that: whoever is killed on the way, a checkpoint that has its name is whole, and no process has ended
without one.
"""

import json
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from cluster.errors import NotFound, NotImplementedHere, ShoalError
from cluster.files import closing_fd
from cluster.protocol.codec import UNREADABLE
from worker.model.container import ContainerConfig
from worker.runtime import rootfs, spawn
from worker.runtime.directory import ContainerPaths
from worker.runtime.mounts import mountinfo
from worker.runtime.mounts.mountinfo import MountEntry

FILES = "files.tar"
_METADATA = "made-of.json"
_DESCRIPTORS = "descriptors.json"
"""Where runc and crun look for the names of the standard streams."""
_INVENTORY = "inventory.img"
_LOG = "dump.log"
_NULL = "/dev/null"
_GHOSTS = "1G"
"""The largest deleted file that may still be open."""
_PROGRAMS = frozenset(("bin", "lib", "lib64", "sbin", "usr"))
_ERROR = re.compile(r"Error \([^)]*\): (.*)")
_NOT_THE_REASON = ("FAILED", "RLIMIT_NOFILE", "cgroupd: recv")


class CheckpointMetadata(msgspec.Struct, frozen=True):
    """This metadata describes the checkpointed container: image, cgroup, and addresses by network."""

    image: str = ""
    cgroup: str = ""
    addresses: dict[str, str] = {}
    connections: bool = False
    """The checkpoint includes TCP connections, which continue if it gets its addresses again."""
    within: bool = False
    """CRIU was in the container's network namespace, and has to be there again."""


def check(config: ContainerConfig) -> None:
    """Raise NotImplementedHere unless the container can be checkpointed and restored."""
    if config.ids is not None:
        raise NotImplementedHere(
            "a container with a user namespace has no checkpoints: run it with --userns host for that"
        )


def names(folder: Path) -> list[str]:
    """Return the names of the checkpoints in a folder."""
    return sorted(path.parent.name for path in folder.glob(f"[!.]*/{_INVENTORY}"))


def exists(checkpoint: Path) -> bool:
    """Return whether a folder is a checkpoint."""
    return (checkpoint / _INVENTORY).exists()


def metadata_of(checkpoint: Path) -> CheckpointMetadata:
    """Return a checkpoint's metadata; it is empty for one that another engine made."""
    try:
        return msgspec.json.decode((checkpoint / _METADATA).read_bytes(), type=CheckpointMetadata)
    except FileNotFoundError:
        return CheckpointMetadata()
    except UNREADABLE as error:
        raise NotFound(
            f"checkpoint {checkpoint.name} is damaged: {checkpoint / _METADATA}: {error}"
        ) from error


def remove(checkpoint: Path) -> None:
    """Remove a checkpoint. It loses its name first: a removal cut short leaves none that is listed."""
    doomed = _hidden(checkpoint)
    rootfs.remove_tree(doomed)
    checkpoint.rename(doomed)
    rootfs.remove_tree(doomed)


def _hidden(checkpoint: Path) -> Path:
    """The name of one that is not whole."""
    return checkpoint.with_name(f".{checkpoint.name}.unfinished")


def write(
    criu: str,
    pid: int,
    paths: ContainerPaths,
    checkpoint: Path,
    metadata: CheckpointMetadata,
    *,
    leave_running: bool,
    with_files: bool,
    frozen: Path | None,
) -> None:
    """Checkpoint a container whose first process is `pid`, and stop it unless `leave_running`. `frozen` is
    the freezer cgroup of a paused container. Raises ShoalError on failure; the container then continues
    unchanged."""
    unfinished = _hidden(checkpoint)
    finish = paths.home / "finish-checkpoint"  # below /run it might not be run
    for left in paths.checkpoints.glob(".*"):  # by a killed daemon
        rootfs.remove_tree(left)
    rootfs.remove_tree(unfinished)
    try:
        unfinished.mkdir(mode=0o700, parents=True)
        spec = json.loads((paths.bundle / "config.json").read_bytes())
        streams = [os.readlink(f"/proc/{pid}/fd/{number}") for number in range(3)]
        (unfinished / _DESCRIPTORS).write_text(json.dumps(streams))
        (unfinished / _METADATA).write_bytes(msgspec.json.encode(metadata))
        finish.write_text(
            finishing_script(unfinished, checkpoint, paths.home / "upper" if with_files else None)
        )
        finish.chmod(0o700)
        command = [
            *(_enter(pid) if metadata.within else ()),
            *(criu, "dump", "--tree", str(pid), "--images-dir", str(unfinished)),
            *("--work-dir", str(paths.bundle), "--log-file", _LOG, "-v2"),
            *("--manage-cgroups", "--file-locks", "--ext-unix-sk"),
            *("--link-remap", "--ghost-limit", _GHOSTS),
            *_searched(pid),
            *(_KEEP_CONNECTIONS if metadata.connections else ("--tcp-close",)),
            *(() if metadata.within else _leave_out_network(pid)),
            *_external(pid, spec),
            *("--action-script", str(finish)),
            *(("--shell-job", "--skip-mnt", "/dev/console") if spec["process"]["terminal"] else ()),
            *(("--leave-running",) if leave_running else ()),
            *(("--freeze-cgroup", str(frozen)) if frozen else ()),
        ]
        _, errors = spawn.run(command)
        if not exists(checkpoint):
            log = paths.bundle / _LOG
            why = criu_errors(log.read_text(errors="replace") if log.exists() else errors)
            raise ShoalError(why or "CRIU gives no reason; `criu check` tells what the kernel lacks")
    finally:
        finish.unlink(missing_ok=True)
        rootfs.remove_tree(unfinished)


_KEEP_CONNECTIONS = ("--tcp-established", "--skip-in-flight", "--network-lock", "skip")
"""Whoever has them kept sees to it that nothing is sent meanwhile. Clients that the program has not taken yet
are left out."""


def _enter(pid: int) -> list[str]:
    """CRIU writes sockets, but no links and rules, of the network namespace that it is in itself. It does so
    with every kernel; from outside it fails where one kind of sockets is unknown (UDP-Lite)."""
    return [spawn.find_program("nsenter"), f"--net=/proc/{pid}/ns/net"]


def _leave_out_network(pid: int) -> list[str]:
    return ["--external", f"net[{os.stat(f'/proc/{pid}/ns/net').st_ino}]:extRootNetNS"]


def criu_errors(log: str) -> str:
    """Return the last errors in a CRIU log, which are the most telling; "" if there are none."""
    errors = [text for text in _ERROR.findall(log) if not any(word in text for word in _NOT_THE_REASON)]
    return "; ".join(errors[-2:])


def finishing_script(unfinished: Path, checkpoint: Path, upper: Path | None) -> str:
    """Return the script that CRIU runs while the processes are frozen. If it fails, they continue."""
    steps = [f"sync {_quoted(unfinished)}/*", f"mv -T {_quoted(unfinished)} {_quoted(checkpoint)}"]
    if upper is not None:
        steps.insert(0, f"{_TAR} -cf {_quoted(unfinished / FILES)} -C {_quoted(upper)} .")
    return "\n".join(("#!/bin/sh -e", '[ "$CRTOOLS_SCRIPT_ACTION" = post-dump ] || exit 0', *steps, ""))


_TAR = "tar --sparse --numeric-owner --xattrs --xattrs-include='*'"


def unpack_files(checkpoint: Path, upper: Path) -> None:
    """Extract a checkpoint's changed files into the writable layer of a container that never ran."""
    if (checkpoint / FILES).exists():
        command = f"{_TAR} -xpf {_quoted(checkpoint / FILES)} -C {_quoted(upper)}"
        spawn.must_run([spawn.find_program("sh"), "-c", command])


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))


def _searched(pid: int) -> Iterator[str]:
    """Where CRIU looks for files that are watched (inotify), of which overlayfs keeps no names. Programs come
    last, as they are many and seldom change."""
    yield "--force-irmap"
    names = set(os.listdir(f"/proc/{pid}/root")) - {"proc", "sys", "dev"}
    for name in sorted(names, key=lambda name: (name in _PROGRAMS, name)):
        yield f"--irmap-scan-path=/{name}"


def _external(pid: int, spec: Mapping[str, object]) -> Iterator[str]:
    """Mounts of this node's files, which the container gets anew when it goes on."""
    entries = mountinfo.parse(Path(f"/proc/{pid}/mountinfo").read_text(errors="surrogateescape"))
    with rootfs.opened(Path(f"/proc/{pid}/root")) as root:
        bound = [_mount_id(root, target) for target in _bind_targets(spec)]
    for point, source in external_mounts(entries, bound):
        yield "--external"
        yield f"mnt[{point}]:{source}"


def external_mounts(entries: Sequence[MountEntry], bound: Sequence[int]) -> list[tuple[str, str]]:
    """Return mount points with runc's and crun's names for their sources. `bound` are bind mount ids."""
    chosen = []
    for entry in entries:
        if entry.id in bound or entry.kind == "cgroup":  # of version 1: version 2 is CRIU's to see to
            chosen.append((entry.point, entry.point))
        elif entry.root.endswith("/null"):  # a masked file
            chosen.append((entry.point, _NULL))
    return chosen


def _bind_targets(spec: Mapping[str, object]) -> list[str]:
    mounts = spec["mounts"]
    assert isinstance(mounts, list)
    return [mount["destination"] for mount in mounts if mount["type"] == "bind"]


def _mount_id(root: rootfs.Root, target: str) -> int:
    """The mount at a place: links on the way there lead elsewhere inside the container."""
    with closing_fd(root.open(target, os.O_PATH)) as place:
        text = Path(f"/proc/self/fdinfo/{place}").read_text()
    return int(text.partition("mnt_id:")[2].split()[0])
