"""Maps a container's users and groups to the host's, by /etc/subuid and /etc/subgid.

Formats: subuid(5), subgid(5), user_namespaces(7).
"""

from collections.abc import Iterable, Sequence

import msgspec

from cluster.errors import InvalidArgument

HOST_NETWORK = "cannot share the host's network namespace when user namespaces are enabled"
"""dockerd gives this error for a container or task with both a user namespace and the host's network."""
DEFAULT_RANGE_SIZE = 65536
"""A new subordinate range has this many ids."""
_FIRST = 100_000
_END = (1 << 32) - 1
"""The number that means no id."""
_NOBODY = 65534
"""What the kernel shows where an id stands for none."""


class Range(msgspec.Struct, frozen=True, omit_defaults=True):
    """A range maps `size` ids from `inside` on in a container to those from `outside` on."""

    inside: int
    outside: int
    size: int


class IdMap(msgspec.Struct, frozen=True):
    """An id map has ranges of users and groups. They include the container's root, never the host's."""

    uids: tuple[Range, ...]
    gids: tuple[Range, ...]

    def outside(self, uid: int, gid: int) -> tuple[int, int]:
        """Map a container's user and group to the host's ids. Raises InvalidArgument if unmapped."""
        ids = _outside(self.uids, uid), _outside(self.gids, gid)
        if ids[0] is None or ids[1] is None:
            what, id, ranges = ("user", uid, self.uids) if ids[0] is None else ("group", gid, self.gids)
            last = ranges[-1].inside + ranges[-1].size - 1
            raise InvalidArgument(
                f"{what} {id} can't be in a container with a user namespace: it has ids up to {last}"
            )
        return ids[0], ids[1]

    def inside(self, uid: int, gid: int) -> tuple[int, int]:
        """Map a user and group of the host to a container's ids."""
        return _inside(self.uids, uid), _inside(self.gids, gid)

    @property
    def root(self) -> tuple[int, int]:
        """Return the host's user and group for the container's root."""
        return self.outside(0, 0)


def _outside(ranges: Sequence[Range], id: int) -> int | None:
    return next(
        (id - each.inside + each.outside for each in ranges if 0 <= id - each.inside < each.size), None
    )


def _inside(ranges: Sequence[Range], id: int) -> int:
    ids = (id - each.outside + each.inside for each in ranges if 0 <= id - each.outside < each.size)
    return next(ids, _NOBODY)


class Subordinate(msgspec.Struct, frozen=True):
    """A line of /etc/subuid or subgid gives `count` ids from `start` on to `owner`, a name or number."""

    owner: str
    start: int
    count: int


def parse(text: str) -> list[Subordinate]:
    """Parse /etc/subuid or /etc/subgid, skipping invalid lines as the system's tools do."""
    entries = []
    for line in text.splitlines():
        owner, *numbers = (part.strip() for part in line.partition("#")[0].split(":"))
        if not owner or len(numbers) != 2 or not all(each.isascii() and each.isdigit() for each in numbers):
            continue
        start, count = (int(each) for each in numbers)
        if count and start + count <= _END:
            entries.append(Subordinate(owner, start, count))
    return entries


def ranges(lines: Iterable[Subordinate], owners: Iterable[str]) -> tuple[Range, ...]:
    """Return the ranges of a user, whom any of `owners` names; the first has the container's root. Raises
    InvalidArgument if there is none, or if they overlap or include the host's root."""
    owners = list(owners)
    own = list(dict.fromkeys((each.start, each.count) for each in lines if each.owner in owners))
    if not own:
        raise InvalidArgument(f"no range for {owners[0]}")
    mapped: list[Range] = []
    for start, count in own:
        if start == 0:
            raise InvalidArgument(f"the range of {owners[0]} begins with 0, which is root of this machine")
        if any(start < each.outside + each.size and each.outside < start + count for each in mapped):
            raise InvalidArgument(f"ranges of {owners[0]} overlap at {start}")
        mapped.append(Range(sum(each.size for each in mapped), start, count))
    return tuple(mapped)


def free_start(lines: Iterable[Subordinate], size: int = DEFAULT_RANGE_SIZE) -> int:
    """Return the first id at which a new range of this size overlaps no other."""
    start = _FIRST
    for each in sorted(lines, key=lambda line: line.start):
        if each.start < start + size and start < each.start + each.count:
            start = each.start + each.count
    if start + size > _END:
        raise InvalidArgument("no range is left for another user")
    return start
