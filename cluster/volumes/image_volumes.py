"""An anonymous volume, or one that only an image declares, gets a name that its slot's next task has too."""

import hashlib
import re
from collections.abc import Iterable
from pathlib import PurePosixPath

from cluster.spec import Mount

MARK = "shoal.image-volume"
"""A volume has this label if the image asked for it, and not the file."""


def anonymous_name(service: str, target: str) -> str:
    """Return the name of the volume that stands for an anonymous one, for a service's full name."""
    return f"{service}.{slug(target.lstrip('/'))}" + ".{{.Task.Slot}}"


def slot_volume(service: str, target: str, slot: int | str) -> str:
    """Return `anonymous_name` for one slot, as a task shows that."""
    return anonymous_name(service, target).replace("{{.Task.Slot}}", str(slot))


def slug(path: str) -> str:
    """Return a part of a volume's name that no other path gives. It must never change: data lies there."""
    if re.fullmatch(r"[\w/-]{1,80}", path, re.ASCII):
        return path.replace("/", ".")
    return f"{re.sub('[^a-zA-Z0-9]+', '-', path)[-60:].strip('-')}..{short_hash(path)}"


def short_hash(text: str) -> str:
    """Return eight digits that tell names apart."""
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()[:8]


def is_marked(mount: Mount) -> bool:
    """Return whether a mount stands for a volume of the image."""
    return MARK in ((mount.volume_options and mount.volume_options.labels) or ())


def mount_above(mounts: Iterable[Mount], path: str) -> Mount | None:
    """Return the nearest mount in which a path lies, if that would keep what is written there."""
    by_target = {PurePosixPath(each.target): each for each in mounts if not is_marked(each)}
    outer = next((by_target[each] for each in PurePosixPath("/", path).parents if each in by_target), None)
    keeps = outer is not None and outer.source and outer.type != "image" and not outer.read_only
    return outer if keeps else None


def inner_volume_warning(service: str, path: str, outer: Mount) -> tuple[str, str]:
    """Return what is wrong with a volume of the image inside a mount, and what to do."""
    return (
        f"service {service} keeps {path} in an anonymous volume that its image declares, "
        f"so the mount of {outer.source} at "
        f"{outer.target} does not contain that data",
        f"Save the task's files in {path} with `shoal cp`, and mount {outer.source} at {path}.",
    )
