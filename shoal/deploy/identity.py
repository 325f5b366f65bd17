"""A deployment refuses to replace another project that runs under the same name.

A project is known by marks: its Git repository, and its folder. A config of the stack keeps those of the
deployments so far. Where marks decide nothing, the services do.
"""

import base64
import hashlib
import re
import socket
import subprocess
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from cluster.earlier_messages import repository_without_query
from cluster.errors import Conflict
from cluster.values.cluster_images import is_cluster_image
from shoal.client.answers import ObjectJson, ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks.namespace import IMAGE, Namespace
from shoal.client.stacks.state import find, name_of
from shoal.compose.project.environments import Environment
from shoal.compose.project.loading import Project

FLAG = "--take-over"
RECORD = "shoal.project"
_MARKS, _ORIGIN, _ENVIRONMENT = "project.marks", "project.origin", "project.environment"
_LEFT = "project.left"
"""A removed stack has left data. The label has its services, as `NAME=IMAGE`."""
_MAX_LEFT = 50
_OF_GIT = ("remote", "commit")
_MAX_MARKS = 40
_GIT_SECONDS = 10
_REMOTE = re.compile(r"(?:[a-z+]+://[^/]+/|[^/:\\]{2,}:(?!//))/*(.+?)(?:\.git)?/*")
_OF_SERVER = re.compile(r"^(?:git|scm|v3)/(?=.+/)|(?<=/)_git/")
"""Git servers add these parts to a repository's path for only one of their protocols."""


@dataclass(frozen=True)
class Origin:
    """An origin has a project's marks, each `KIND:HASH`, and its name for people."""

    marks: tuple[str, ...]
    name: str
    former_marks: tuple[str, ...] = ()
    """Releases up to 0.2.0 made these of remotes with a query. They count, but are not stored."""


def origin_of(folder: Path) -> Origin:
    """Return the origin of the project in a folder. Git need not be installed."""
    place = f"{socket.gethostname()}:{folder.resolve()}"
    marks, names, former = [_mark("folder", place)], [], []
    if answer := _git(folder, "rev-parse", "--show-prefix", "--is-shallow-repository"):
        inside, shallow = answer[0], answer[-1] == "true"
        urls = [
            line.partition(" ")[2] for line in _git(folder, "config", "--get-regexp", r"^remote\..*\.url$")
        ]
        whole = (path for url in urls if (path := _path_of(url)) != repository_of(url))
        former = [_mark("remote", f"{path}/{inside}".rstrip("/")) for path in whole]
        names = [f"{name}/{inside}".rstrip("/") for url in urls if (name := repository_of(url))]
        roots = [] if shallow else _git(folder, "rev-list", "--max-parents=0", "HEAD")[-3:]
        marks += [_mark("remote", name) for name in names]
        marks += [_mark("commit", f"{root}/{inside}") for root in roots]
    return Origin(tuple(marks), (f"the repository {names[0]}" if names else place)[:300], tuple(former))


class Commit(NamedTuple):
    """A Git commit has a subject, and a short name that ends in `-dirty` if tracked files differ."""

    name: str = ""
    subject: str = ""


def commit_of(folder: Path) -> Commit:
    """Return the commit that a folder has checked out; an empty one outside Git."""
    if not (lines := _git(folder, "log", "-1", "--no-show-signature", "--format=%h%n%s")):
        return Commit()
    dirty = _git(folder, "--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "--", ".")
    return Commit(lines[0] + "-dirty" * bool(dirty), " ".join(lines[1:])[:200])


def repository_of(url: str) -> str:
    """Return the path in a remote's URL, whatever its host, protocol, login, query and fragment; "" for
    a local path."""
    path, *query = re.split("[?#]", _path_of(url), maxsplit=1)
    return path.rstrip("/").removesuffix(".git") if query else path


def _path_of(url: str) -> str:
    match = _REMOTE.fullmatch(url.strip().lower())
    return _OF_SERVER.sub("", match[1]) if match and not url.startswith("file:") else ""


def _mark(kind: str, text: str) -> str:
    return f"{kind}:{hashlib.sha256(text.encode(errors='replace')).hexdigest()[:16]}"


def _git(folder: Path, *arguments: str) -> list[str]:
    try:
        done = subprocess.run(
            ["git", *arguments],
            cwd=folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_GIT_SECONDS,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return []
    return [] if done.returncode else done.stdout.decode(errors="replace").splitlines()


def is_another(
    ours: Collection[str],
    stored: Collection[str],
    wanted: Mapping[str, str],
    running: Mapping[str, str],
    *,
    named: bool = False,
) -> bool:
    """Return whether the file is of another project than the stack that runs. Pure.

    Args:
        ours: the file's marks.
        stored: the stack's; there are none if only `stack deploy` has deployed it.
        wanted: the file's images by service, "" for one that is built.
        running: the stack's images by service.
        named: the files name the project, so built services of the same name agree.
    """
    if not running or not wanted:
        return False
    shared = _kinds(set(ours) & set(stored))
    if _kinds(ours) & _kinds(stored) & set(_OF_GIT):
        return is_another_repository(ours, stored)
    if shared:
        return False
    names = wanted.keys() & running.keys()
    if not stored:
        return not names
    programs = ((_program(wanted[name]), _program(running[name])) for name in names)
    alike = sum(one == other and (named or one != "") for one, other in programs)
    return 2 * alike <= min(len(wanted), len(running))


def is_another_repository(ours: Collection[str], stored: Collection[str]) -> bool:
    """Return whether marks of Git can be compared, and none of them agree. Pure."""
    comparable = _kinds(ours) & _kinds(stored) & set(_OF_GIT)
    return bool(comparable) and not _kinds(set(ours) & set(stored)) & comparable


def is_elsewhere(ours: Environment | None, stored: str) -> str:
    """Return why a stack that runs as the environment `stored` must not get our values; or "". Pure."""
    if stored and stored != (ours.name if ours else ""):
        values = f"those of {ours.name}" if ours else "other values"
        return f"is environment {stored}, and would get {values}: deploy it with -e {stored}"
    if ours and not stored and ours.stack == ours.project and not ours.is_production:
        return f"is the project's own, and would get the values of {ours.name}: give that a stack of its own"
    return ""


def recorded_environments(engine: Engine) -> dict[str, str]:
    """Return the environment of each stack that has a record; "" for one that was deployed without."""
    configs: list[ObjectJson] = engine.get("/configs", filters={"label": [_MARKS]}) or []
    return {
        name_of(each).removesuffix(f"_{RECORD}"): _labels(each).get(_ENVIRONMENT, "")
        for each in configs
        if name_of(each).endswith(f"_{RECORD}")
    }


def check_env_files(engine: Engine, project: Project) -> None:
    """Raise Conflict if `--env-file` names the values of an environment that runs as another stack."""
    for path in () if project.environment else project.env_files:
        name = path.name.removeprefix(".env.")
        record = find(engine, "config", f"{project.name}-{name}_{RECORD}") if name != path.name else None
        if _labels(record).get(_ENVIRONMENT) == name:
            raise Conflict(
                f"{path.name} has the values of environment {name}, and stack {project.name} would get them. "
                f"Nothing was changed: deploy them with -e {name}"
            )


def merged(ours: Sequence[str], stored: Sequence[str]) -> list[str]:
    """Return the marks to store after a deployment. Pure.

    A new folder without Git ends the repository's claim: it would refuse this very folder after `git init`.
    """
    if not _kinds(ours) & set(_OF_GIT) and not set(ours) & set(stored):
        stored = [mark for mark in stored if not mark.startswith(_OF_GIT)]
    marks = dict.fromkeys((*ours, *stored))
    return sorted(marks, key=lambda mark: not mark.startswith(_OF_GIT))[:_MAX_MARKS]


def _kinds(marks: Collection[str]) -> set[str]:
    return {mark.partition(":")[0] for mark in marks}


def _program(image: str) -> str:
    """Return an image's name without registry, owner, tag and digest; "" for a built one, whose name says
    nothing of its content."""
    if is_cluster_image(image):
        return ""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]


class Record:
    """The record says which project a stack was deployed from. `stack rm` removes it with the stack."""

    def __init__(
        self, engine: Engine, namespace: Namespace, origin: Origin, environment: Environment | None = None
    ) -> None:
        self._environment = environment
        self._engine, self._namespace, self._origin = engine, namespace, origin
        self._name = namespace.scope(RECORD)

    @cached_property
    def _stored(self) -> dict[str, str]:
        return _labels(find(self._engine, "config", self._name))

    @property
    def environment(self) -> str:
        """Return the environment as which the stack was deployed, or ""."""
        return self._stored.get(_ENVIRONMENT, "")

    def check_proven(self) -> None:
        """Raise Conflict unless the stack came from this repository or folder. A likeness is enough to deploy
        it, as that can be rolled back, but not to delete its data."""
        stored = self._stored.get(_MARKS, "").split()
        if stored and set(stored).isdisjoint((*self._origin.marks, *self._origin.former_marks)):
            stack = self._namespace.name
            raise Conflict(
                f"stack {stack} was deployed from {self._stored.get(_ORIGIN, 'elsewhere')}, so nothing was "
                f"deleted. If you mean its data, name it: `shoal compose -p {stack} down --volumes`"
            )

    @property
    def has_left_data(self) -> bool:
        """Tell whether the record was kept for the data of a removed stack."""
        return _LEFT in self._stored

    @contextmanager
    def kept(
        self, services: Sequence[ServiceJson], has_data: Callable[[], bool], tell: Callable[[str], None]
    ) -> Iterator[None]:
        """Write the record again after the stack's removal, if that leaves data."""
        labels = self._stored
        yield
        if labels and has_data():
            images = (
                f"{self._namespace.descope(name_of(e))}={_labels(e).get(IMAGE, '')}"
                for e in services[:_MAX_LEFT]
            )
            self._create({**labels, _LEFT: " ".join(images) or labels.get(_LEFT, "")})
            tell(f"config {self._name}: created again, to record which project the remaining data belongs to")

    def _create(self, labels: dict[str, str]) -> None:
        data = base64.b64encode(b"The labels tell `shoal deploy` which project this stack is.\n").decode()
        self._engine.post("/configs/create", {"Name": self._name, "Labels": labels, "Data": data})

    @property
    def is_known(self) -> bool:
        """Tell whether the stack was deployed from this origin, as this environment."""
        own = self._environment.name if self._environment else ""
        return own == self.environment and set(self._origin.marks) <= set(
            self._stored.get(_MARKS, "").split()
        )

    def check(
        self, wanted: Mapping[str, str], services: Sequence[ServiceJson], *, named: bool = False
    ) -> None:
        """Raise Conflict if these services are another project's. `wanted` is as for `is_another`."""
        labels = _labels(find(self._engine, "config", self._name))
        running = {self._namespace.descope(name_of(each)): _labels(each).get(IMAGE, "") for each in services}
        if not running and _LEFT in labels:
            running = dict(each.split("=", 1) for each in labels[_LEFT].split())
        if running and (reason := is_elsewhere(self._environment, labels.get(_ENVIRONMENT, ""))):
            raise Conflict(
                f"stack {self._namespace.name} {reason}. Nothing was changed; {FLAG} goes on anyway"
            )
        stored, name = labels.get(_MARKS, "").split(), labels.get(_ORIGIN, "")
        if repository := repository_without_query(name):  # its token may have changed since
            stored.append(_mark("remote", repository))
            name = f"the repository {repository}"
        if is_another(
            (*self._origin.marks, *self._origin.former_marks), stored, wanted, running, named=named
        ):
            source = f", deployed from {name}" if name else ""
            names, how = ", ".join(sorted(running)[:8]), "" if self._environment else " with -p"
            raise Conflict(
                f"stack {self._namespace.name} seems to be another project{source}, with the services "
                f"{names}. Nothing was changed: give this project another name{how}, "
                f"or add {FLAG}"
            )

    def write(self, *, anew: bool) -> None:
        """Add this project's marks; with `anew` they replace the earlier ones."""
        config = find(self._engine, "config", self._name)
        stored = [] if anew else _labels(config).get(_MARKS, "").split()
        name = _labels(config).get(_ORIGIN, "")
        has_query = name != self._origin.name and repository_without_query(name)
        own = self._environment.name if self._environment else ""
        if (
            set(self._origin.marks) <= set(stored)
            and not has_query
            and own == _labels(config).get(_ENVIRONMENT, "")
        ):
            return
        kept = merged(self._origin.marks, [mark for mark in stored if mark not in self._origin.former_marks])
        labels = self._namespace.labels({_MARKS: " ".join(kept), _ORIGIN: self._origin.name})
        labels |= {_ENVIRONMENT: own} if own else {}
        if config is None:
            self._create(labels)
        else:
            spec = {**config["Spec"], "Labels": labels}
            self._engine.post(f"/configs/{config['ID']}/update", spec, version=config["Version"]["Index"])


def _labels(config: ObjectJson | None) -> dict[str, str]:
    return dict(config["Spec"].get("Labels") or {}) if config else {}
