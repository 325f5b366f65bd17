"""A plan shows the commits between the running one and the checkout's. Only the client has that history."""

import re
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from cluster.api.deployments import RunningCommit
from shoal.deploy.git import git, parents

MAX_LISTED = 10
_MAX_SUBJECT = 200
_DIRTY = "-dirty"
_COMMIT_ID = re.compile("[0-9a-f]{4,64}")
"""Any client may have named the running commit, so only such a name is handed to Git."""


class Commit(NamedTuple):
    """A Git commit has a subject, a short name that ends in `-dirty` if tracked files differ, and a time in
    seconds."""

    name: str = ""
    subject: str = ""
    time: int = 0


class Position(Enum):
    """The checkout stands so to the running commit."""

    CONTAINS = auto()
    BEHIND = auto()
    DIVERGED = auto()
    LACKS = auto()
    """A complete clone does not have the running commit."""
    OLDER = auto()
    """A shallow clone can't tell, but its commit was made earlier."""
    UNKNOWN = auto()


_WARNINGS = {
    Position.BEHIND: "is behind",
    Position.DIVERGED: "has diverged from",
    Position.LACKS: "does not contain",
    Position.OLDER: "is older than",
}


def commit_of(folder: Path) -> Commit:
    """Return the commit that a folder has checked out; an empty one outside Git."""
    if not (lines := git(folder, "log", "-1", "--format=%h%n%ct%n%s")):
        return Commit()
    name, time, *subject = lines
    dirty = git(folder, "--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "--", ".")
    return Commit(name + _DIRTY * bool(dirty), " ".join(subject)[:_MAX_SUBJECT], int(time or 0))


def compare(folder: Path, ours: Commit, running: RunningCommit | None) -> tuple[list[str], list[str]]:
    """Return the lines and the warnings for a plan that changes something."""
    if running is None:
        return [f"Commit: {_titled(ours)}"] if ours.name else [], []
    if running.name == ours.name:
        return [f"Commit: {_titled(ours)}, as in release {running.release}"], []
    lines = [f"Commit: {_titled(running)} → {_titled(ours) if ours.name else 'files outside Git'}"]
    if not ours.name:
        return lines, []
    base, position = _position(folder, ours, running.name, running.time)
    if running.confirmed_by and position is not Position.CONTAINS:  # as after a squash merge
        later_base, later_position = _position(folder, ours, running.confirmed_by, running.time)
        if later_position is Position.CONTAINS:
            base, position = later_base, later_position
    if base:
        lines += [*_listed(folder, "+", f"{base}..HEAD"), *_listed(folder, "-", f"HEAD..{base}")]
    if running.name.endswith(_DIRTY) and not running.confirmed_by:
        lines.append(f"  Release {running.release} had uncommitted changes, which this checkout may lack.")
    if position not in _WARNINGS:
        return lines, []
    return lines, [
        f"this checkout {_WARNINGS[position]} commit {_titled(running)}, which runs as release "
        f"{running.release}, so deploying it may undo changes. To keep them, pull or merge that commit first"
    ]


def _position(folder: Path, ours: Commit, name: str, time: int) -> tuple[str, Position]:
    """Return the running commit's id if this clone has the history between the two, and the position."""
    short = name.removesuffix(_DIRTY)
    if not _COMMIT_ID.fullmatch(short):
        return "", Position.UNKNOWN
    if common := git(folder, "merge-base", short, "HEAD"):
        ids = git(folder, "rev-parse", f"{short}^{{commit}}", "HEAD")
        if common == ids[:1]:
            return short, Position.CONTAINS
        return short, Position.BEHIND if common == ids[1:] else Position.DIVERGED
    if git(folder, "rev-parse", "--is-shallow-repository") == ["false"]:
        return "", Position.LACKS
    if any(each.startswith(short) for each in parents(folder)):
        return "", Position.CONTAINS
    return "", Position.OLDER if ours.time < time else Position.UNKNOWN


def _listed(folder: Path, sign: str, span: str) -> list[str]:
    commits = git(folder, "log", f"-{MAX_LISTED + 1}", "--format=%h %s", span, "--")
    lines = [f"  {sign} {each[:_MAX_SUBJECT]}" for each in commits[:MAX_LISTED]]
    if len(commits) > MAX_LISTED and (count := git(folder, "rev-list", "--count", span, "--")):
        lines.append(f"  {sign} and {int(count[0]) - MAX_LISTED} more")
    return lines


def _titled(commit: Commit | RunningCommit) -> str:
    return f"{commit.name} ({commit.subject})" if commit.subject else commit.name
