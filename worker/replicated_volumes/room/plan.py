"""Decides how large a volume's file system is, and how much of it programs may use. Pure; all in bytes.

Every block of an image is allocated on the node's disk, so no write inside it fails there, whoever fills that
disk. The file system grows ahead of its data, and shrinks after it. Btrfs shrinks only in large steps, so
ballast, files that nobody sees, takes up the free room that programs must not count on.
"""

from typing import NamedTuple

from cluster.volumes.replicated import MAX_SIZE, MIB

HEADROOM, COPY_HEADROOM = 2048 * MIB, 128 * MIB
"""This much is kept free for programs, and for the next copy; more in a large volume."""
MIN_HEADROOM = 32 * MIB
"""A volume keeps this much of its room when the node's disk is full."""
MIN_RESIZE = 256 * MIB
"""The kernel resizes Btrfs to nothing smaller."""
_MIN_IMAGE, _OVERHEAD = 64 * MIB, 16 * MIB
_STEP = 64 * MIB
"""Less than this is not worth a resize of a file system with much room."""
_MAX_CHUNK = 1024 * MIB
"""Btrfs allots a tenth of its size at a time, up to this."""
_MAX_SHRINK = 4096 * MIB
"""A step moves at most this much data, and the file system can't grow meanwhile."""


class Usage(NamedTuple):
    """A file system of `size` has `free` for programs. The node's disk has `allocated` blocks to its image,
    and has `disk_free`; `spare` is that less the node's reserve, and `images` share it."""

    size: int
    used: int
    free: int
    ballast: int
    allocated: int
    disk_free: int
    spare: int
    images: int = 1

    @property
    def unused(self) -> int:
        """Return what would be free without the ballast."""
        return self.free + self.ballast

    @property
    def holes(self) -> int:
        """Return what the node has not allocated, as in a sparse image."""
        return max(0, self.size - self.allocated)

    @property
    def affordable(self) -> int:
        """Return the largest size for which the node has the blocks."""
        return min(MAX_SIZE, self.allocated + max(0, self.spare)) // MIB * MIB


def first_size(data: int, capacity: int, spare: int) -> int:
    """Return the size of a new image for so much data. One that may never grow takes most of the disk."""
    size = max(_MIN_IMAGE, data + data // 4 + _OVERHEAD)
    if 0 < capacity < MIN_RESIZE:
        size = max(size, min(capacity + _OVERHEAD, spare))
    elif spare < 2 * MIN_RESIZE:
        size = max(size, min(MIN_RESIZE, spare * 3 // 4))
    return size // MIB * MIB


def headroom(usage: Usage, left: int | None, *, writable: bool) -> int:
    """Return the room that a volume should have free. `left` is what its size still allows, if it has one.

    Images with a size together keep no more free than they leave to the node, and many others a quarter of
    that: empty volumes must not make a node look full.
    """
    pool = usage.disk_free + usage.unused - usage.holes
    if left is not None:
        return min(left, max(pool // (usage.images + 1), MIN_HEADROOM))
    wanted = max(HEADROOM, usage.used // 4) if writable else max(COPY_HEADROOM, usage.used // 8)
    return min(wanted, max(pool // (4 * usage.images - 2), MIN_HEADROOM))


def next_size(usage: Usage, headroom: int) -> int:
    """Return the size that the file system is to have now, to have this much free."""
    taken = usage.size - usage.unused
    margin = 2 * min(_MAX_CHUNK, usage.size // 10)  # to move the data of the last chunks to
    if usage.unused < headroom - min(headroom // 8, _STEP):
        size = min(max(_whole(taken + headroom), MIN_RESIZE), usage.affordable)
        return size if size >= max(MIN_RESIZE, usage.size + MIB) else usage.size
    if usage.size > usage.affordable or usage.unused > (headroom + margin) * 5 // 4:
        size = max(min(_whole(taken + headroom + margin), usage.affordable), MIN_RESIZE)
        if not usage.holes:
            size = max(size, usage.size - _MAX_SHRINK) if size <= usage.size - _STEP else usage.size
        if taken + min(headroom, MIN_HEADROOM) <= size <= min(usage.size, usage.affordable):
            return size
    return usage.size


def next_ballast(usage: Usage, left: int | None) -> int:
    """Return the ballast that leaves no more free than the node has, and than the volume's size allows."""
    has = max(0, usage.spare) // usage.images if usage.holes else max(usage.disk_free, MIN_HEADROOM)
    free = min(usage.unused, has, usage.unused if left is None else left)
    near = -(MIB + free // 16) < usage.free - free < MIB + min(free // 32, 16 * MIB)
    return usage.ballast if near else usage.unused - free


def _whole(size: int) -> int:
    return -(-size // MIB) * MIB
