"""Finds a path's mount and its propagation in /proc/thread-self/mountinfo (proc(5))."""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.files import text_or_empty

FSTAB = Path("/etc/fstab")
_ESCAPES = {"\\040": " ", "\\011": "\t", "\\012": "\n", "\\134": "\\"}


class MountEntry(NamedTuple):
    """An entry describes one mount. `shared` and `slave` give its propagation, `root` the mounted directory
    of the file system, `kind` the file system's type, and `source` its device or share."""

    point: str
    shared: bool
    slave: bool
    options: tuple[str, ...] = ()
    id: int = 0
    root: str = "/"
    kind: str = ""
    source: str = ""


def parse(text: str) -> list[MountEntry]:
    """Parse mountinfo into its mounts, in the order in which they were made."""
    entries = []
    for line in text.splitlines():
        fields = line.split(" ")
        if len(fields) < 7 or "-" not in fields[6:]:
            continue
        dash = fields.index("-", 6)
        optional = fields[6:dash]
        point = fields[4]
        for escape, character in _ESCAPES.items():
            point = point.replace(escape, character)
        shared = any(each.startswith("shared:") for each in optional)
        slave = any(each.startswith("master:") for each in optional)
        options = tuple(fields[5].split(","))
        kind_and_source = fields[dash + 1 : dash + 3]
        entries.append(MountEntry(point, shared, slave, options, int(fields[0]), fields[3], *kind_and_source))
    return entries


def mount_of(path: Path, text: str | None = None) -> MountEntry:
    """Return the mount that a path is on: the last one made at the nearest directory above it."""
    entries = parse(
        Path("/proc/thread-self/mountinfo").read_text(errors="surrogateescape") if text is None else text
    )
    parents = [str(path), *(str(parent) for parent in path.parents)]
    best = MountEntry("/", False, False)
    depth = len(parents)
    for entry in entries:
        if entry.point in parents and parents.index(entry.point) <= depth:
            best, depth = entry, parents.index(entry.point)
    return best


def is_mount_point(path: Path) -> bool:
    """Return whether a path is a mount point; unlike os.path.ismount, also for a bind mount."""
    path = path.resolve()
    return mount_of(path).point == str(path)


def mounted_within(folder: Path) -> list[Path]:
    """Return the mount points that are this folder or lie below it."""
    prefix = f"{folder.resolve()}/"
    entries = parse(Path("/proc/thread-self/mountinfo").read_text(errors="surrogateescape"))
    return [Path(each.point) for each in entries if f"{each.point}/".startswith(prefix)]


def in_fstab() -> Iterator[Path]:
    """Yield the mount points of fstab(5)."""
    for fields in map(str.split, text_or_empty(FSTAB).splitlines()):
        if len(fields) > 1 and not fields[0].startswith("#") and fields[1].startswith("/"):
            yield Path(fields[1].replace("\\040", " "))
