"""A project is known by marks, each `KIND:HASH`. Where marks decide nothing, its services do. Pure."""

import hashlib
from collections.abc import Collection, Mapping, Sequence

from cluster.api.stacks.checkout import MAX_MARKS
from cluster.values.cluster_images import is_cluster_image

REMOTE, ROOT = "remote", "commit"
"""These are made of a remote's path or the first commit, and the project's folder in the repository."""
HEAD = "head"
"""This is made of the deployed commit and that folder. It outlasts a renamed remote, even in a shallow
clone. Another commit is no sign of another project."""
FOLDER = "folder"
"""This is made of the machine's name and the folder's path."""
INODE = "inode"
"""This outlasts the renaming of a folder outside Git. Inodes are reused, so it is a hint and no proof."""
OF_REPOSITORY = frozenset((REMOTE, ROOT))


def mark(kind: str, text: str) -> str:
    """Return a mark. It does not give its text away."""
    return f"{kind}:{hashlib.sha256(text.encode(errors='replace')).hexdigest()[:16]}"


def kind_of(mark: str) -> str:
    """Return the kind of a mark."""
    return mark.partition(":")[0]


def _kinds(marks: Collection[str]) -> set[str]:
    return set(map(kind_of, marks))


def shared_kinds(ours: Collection[str], stored: Collection[str]) -> set[str]:
    """Return the kinds of the marks that agree."""
    return _kinds(set(ours) & set(stored))


def is_another_repository(ours: Collection[str], stored: Collection[str]) -> bool:
    """Return whether marks of Git can be compared, and none of them agree."""
    comparable = _kinds(ours) & _kinds(stored) & OF_REPOSITORY
    return bool(comparable) and shared_kinds(ours, stored).isdisjoint({*OF_REPOSITORY, HEAD})


def is_proven(ours: Collection[str], stored: Collection[str]) -> bool:
    """Return whether the marks are one project's. A CI runner may check many out into the same folder."""
    return bool(shared_kinds(ours, stored) - {INODE}) and not is_another_repository(ours, stored)


def is_another(
    ours: Collection[str],
    stored: Collection[str],
    wanted: Mapping[str, str],
    running: Mapping[str, str],
    *,
    named: bool = False,
) -> bool:
    """Return whether the files are of another project than the services that run.

    Args:
        ours: the checkout's marks.
        stored: the stack's; there are none if only `stack deploy` has deployed it.
        wanted: the files' images by service, "" for one that is built.
        running: the stack's images by service.
        named: the files name the project, so built services of the same name agree.
    """
    if not running or not wanted or is_proven(ours, stored):
        return False
    if not stored:
        return wanted.keys().isdisjoint(running)
    return is_another_repository(ours, stored) or not are_alike(wanted, running, named=named)


def are_alike(wanted: Mapping[str, str], running: Mapping[str, str], *, named: bool) -> bool:
    """Return whether more than half of the smaller set of services agree in name and program."""
    programs = ((_program(wanted[name]), _program(running[name])) for name in wanted.keys() & running.keys())
    alike = sum(one == other and (named or one != "") for one, other in programs)
    return 2 * alike > min(len(wanted), len(running))


def _program(image: str) -> str:
    """Return an image's name without registry, owner, tag and digest; "" for a built one, whose name says
    nothing of its content."""
    if is_cluster_image(image):
        return ""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def merged(ours: Sequence[str], stored: Sequence[str]) -> list[str]:
    """Return the marks to store after a deployment.

    A new folder without Git ends the repository's claim: it would refuse this very folder after `git init`.
    """
    if HEAD in _kinds(ours):
        stored = [each for each in stored if kind_of(each) != HEAD]
    elif _kinds(ours).isdisjoint(OF_REPOSITORY) and set(ours).isdisjoint(stored):
        stored = [each for each in stored if kind_of(each) not in OF_REPOSITORY]
    return joined(ours, stored)


def joined(ours: Sequence[str], stored: Sequence[str]) -> list[str]:
    """Return the marks of both. If they are too many, the oldest folders are forgotten."""
    marks = dict.fromkeys((*ours, *stored))
    return sorted(marks, key=lambda each: kind_of(each) not in OF_REPOSITORY)[:MAX_MARKS]
