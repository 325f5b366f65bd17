"""Measures what fills a node's disk. It names kinds only, since every user may read a node's description."""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from stat import S_ISDIR
from threading import Event

from cluster.values.quantities import amount

_FOLDERS = {
    "images": "images and build steps",
    "containers": "containers and their logs",
    "task-logs": "logs of removed tasks",
    "volumes": "volumes",
    "swarm": "the cluster's state",
}


def measure(root: Path, used: int, stop: Event, *, inodes: bool = False) -> dict[str, int]:
    """Return the bytes or `inodes` of each kind, of `used` on the whole disk. Blocks until `stop` at most."""
    sizes = dict.fromkeys((*_FOLDERS.values(), "other data of Shoal"), 0)
    device = root.stat().st_dev
    for entry in root.iterdir():
        sizes[_FOLDERS.get(entry.name, "other data of Shoal")] += _size(str(entry), device, stop, inodes)
    return {**sizes, "files outside of Shoal": max(0, used - sum(sizes.values()))}


def _size(top: str, device: int, stop: Event, inodes: bool) -> int:
    """Mounts are left out: a container's root would count its image again."""
    total, paths = 0.0, [top]
    while paths and not stop.is_set():
        with suppress(OSError):  # it was removed meanwhile, or is no folder
            status = os.lstat(path := paths.pop())
            if status.st_dev == device:
                folder = S_ISDIR(status.st_mode)
                total += (1 if inodes else status.st_blocks * 512) / (
                    1 if folder else max(1, status.st_nlink)
                )
                paths += [f"{path}/{name}" for name in os.listdir(path)] if folder else ()
    return round(total)


def described(free: int, sizes: Mapping[str, int]) -> str:
    """Say what is free and what is in use, the largest kind first."""
    largest = sorted(sizes, key=lambda kind: -sizes[kind])
    used = ", ".join(f"{amount(sizes[kind])} {kind}" for kind in largest if sizes[kind] >= 1 << 20)
    return f"{amount(free)} free" + (f"; in use: {used}" if used else "")


def described_inodes(free: int, counts: Mapping[str, int]) -> str:
    """Say how many inodes are free and what has the others, the largest kind first."""
    largest = sorted(counts, key=lambda kind: -counts[kind])
    used = ", ".join(f"{counts[kind]} by {kind}" for kind in largest if counts[kind])
    return f"too many files, {free} inodes free; in use: {used}"


def kept_images(unconfirmed: int, held: int) -> str:
    """Return an addition to `described` that says why the cleanup has left images, or ""."""
    reasons = (
        (unconfirmed, "that no registry confirms, as when it is down or this node has no login for it"),
        (held, "held for the cluster's services and rollbacks"),
    )
    kept = ", and ".join(f"{count} {why}" for count, why in reasons if count)
    return f"; images that stay: {kept}" if kept else ""
