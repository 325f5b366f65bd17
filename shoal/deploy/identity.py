"""A checkout's marks are read here from its folder and its Git repository. The managers judge them."""

import posixpath
import re
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.api.stacks.checkout import MAX_FORMER_MARKS
from cluster.api.stacks.marks import FOLDER, HEAD, INODE, REMOTE, ROOT, mark
from shoal.compose.project.discovery import DOCKERFILES, NAMES
from shoal.deploy.git import git, parents

_MAX_REMOTES = 20
_RECENT_COMMITS = 100
_REMOTE = re.compile(r"(?:[a-z+]+://[^/]+/|[^/:\\]{2,}:(?!//))/*(.+?)(?:\.git)?/*")
_OF_SERVER = re.compile(r"^(?:git|scm|v3)/(?=.+/)|(?<=/)_git/")
"""Git servers add these parts to a repository's path for only one of their protocols."""


@dataclass(frozen=True)
class Origin:
    """An origin has a project's marks, each `KIND:HASH`, and its name for people."""

    marks: tuple[str, ...]
    name: str
    former_marks: tuple[str, ...] = ()
    """The project had these earlier. They count, but are not stored."""


def origin_of(folder: Path, *, history: bool = False) -> Origin:
    """Return the origin of the project in a folder. With `history`, it has the marks of the recent commits,
    and of the folders from which the project was moved."""
    host = socket.gethostname()
    place = f"{host}:{folder.resolve()}"
    if not (answer := git(folder, "rev-parse", "--show-prefix", "--is-shallow-repository")):
        inodes = [mark(INODE, f"{host}:{folder.stat().st_ino}")] if folder.exists() else []
        return Origin((mark(FOLDER, place), *inodes), place[:300])
    inside, is_shallow = answer[0], answer[-1] == "true"
    remotes = git(folder, "config", "--get-regexp", r"^remote\..*\.url$")[:_MAX_REMOTES]
    urls = [line.partition(" ")[2] for line in remotes]
    repositories = [name for url in urls if (name := repository_of(url))]
    roots = [] if is_shallow else git(folder, "rev-list", "--max-parents=0", "HEAD", "--")[-3:]
    commits = git(folder, "rev-list", f"-{_RECENT_COMMITS}", "HEAD", "--")
    marks = (mark(FOLDER, place), *_git_marks(inside, repositories, roots, commits[:1]))
    former: list[str] = []
    if history:
        commits += parents(folder)
        for prefix in (inside, *_former_folders(folder)):
            former += _git_marks(prefix, repositories, roots, commits)
    former = [each for each in dict.fromkeys(former) if each not in marks]
    name = f"the repository {repositories[0]}/{inside}".rstrip("/") if repositories else place
    return Origin(marks, name[:300], tuple(former[:MAX_FORMER_MARKS]))


def _git_marks(inside: str, repositories: list[str], roots: list[str], commits: list[str]) -> list[str]:
    """Each mark includes the folder `inside` the repository, which may hold several projects of one name."""
    return [
        *(mark(REMOTE, f"{name}/{inside}".rstrip("/")) for name in repositories),
        *(mark(ROOT, f"{root}/{inside}") for root in roots),
        *(mark(HEAD, f"{commit}/{inside}") for commit in commits),
    ]


def _former_folders(folder: Path) -> Iterator[str]:
    """Yield the folders of the repository from which the project's file was moved, the latest first.

    A copy is a new project, and a folder that has such a file today is another project's.
    """
    if not (file := next((each for each in (*NAMES, *DOCKERFILES) if (folder / each).is_file()), "")):
        return
    settings = ("-c", "core.quotePath=false", "-c", "diff.relative=false")
    log = ("log", "--follow", "--diff-filter=ACR", "--name-status", "--format=", "--", file)
    for line in filter(None, git(folder, *settings, *log)):
        status, former_path, *_ = line.split("\t")
        if not status.startswith("R"):
            return
        prefix = posixpath.join(posixpath.dirname(former_path), "")
        if not git(
            folder, "ls-tree", "--full-tree", "HEAD", "--", *(prefix + each for each in (*NAMES, file))
        ):
            yield prefix


def repository_of(url: str) -> str:
    """Return the path in a remote's URL, whatever its host, protocol, login, query and fragment; "" for
    a local path."""
    path, *query = re.split("[?#]", _path_of(url), maxsplit=1)
    return path.rstrip("/").removesuffix(".git") if query else path


def _path_of(url: str) -> str:
    match = _REMOTE.fullmatch(url.strip().lower())
    return _OF_SERVER.sub("", match[1]) if match and not url.startswith("file:") else ""
