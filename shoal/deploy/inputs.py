"""Report a project's inputs, with what Git knows of their files."""

import os
import socket
import subprocess
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path, PurePosixPath

from cluster.api.stacks.inputs import InputReport
from cluster.inputs.history import text_hash
from cluster.inputs.specs import bound_files
from cluster.objects.stacks.inputs import GIT, SHELL, Input, InputKind
from cluster.spec import ServiceSpec
from shoal.cli.typed_command import shoal_line
from shoal.client.engine.requests import Engine
from shoal.client.observing import list_services
from shoal.client.stacks import stored
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.state import name_of
from shoal.client.typed import changed, spec_of
from shoal.compose.project.discovery import absolute
from shoal.compose.project.inputs.noted import FILE
from shoal.compose.project.loading import Project
from shoal.deploy.context import Listing

_GIT_SECONDS = 30
_BUILD_FILES = 20
"""So many ignored files and folders of a build are reported."""
_BY_PRODUCTS = (
    "__pycache__",
    "*.pyc",
    "*.egg-info",
    "node_modules",
    "*venv",
    ".*cache",
    "*.log",
    ".DS_Store",
)


class _Checkout:
    """A project's folder on this machine. Every clone has its tracked files, but the others are its own."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.id = text_hash(f"{socket.gethostname()}:{folder.resolve()}")

    def _git(self, *arguments: str, paths: Sequence[Path] = ()) -> list[str]:
        """Return the items that Git prints; none outside a repository."""
        try:
            done = subprocess.run(
                ["git", *arguments],
                cwd=self._folder,
                input=b"\0".join(map(os.fsencode, paths)),
                capture_output=True,
                timeout=_GIT_SECONDS,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired):
            return []
        return [os.fsdecode(each) for each in done.stdout.split(b"\0") if each]

    @cached_property
    def _index(self) -> set[Path]:
        """The repository's files and submodules."""
        return {absolute(self._folder, each) for each in self._git("ls-files", "-z", ":/")}

    def ignored(self) -> list[str]:
        """Return the paths that Git ignores in the folder. A wholly ignored folder is one path."""
        paths = self._git("ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory")
        return [each.removesuffix("/") for each in paths]

    def _is_tracked(self, file: Path) -> bool:
        return not self._index.isdisjoint((file, *file.parents))

    def _source(self, source: str) -> str:
        if source.startswith(FILE):
            name = source.removeprefix(FILE)
            return f"{name}@{GIT if self._is_tracked(absolute(self._folder, name)) else self.id}"
        return f"{SHELL}@{self.id}" if source == SHELL else source

    def with_sources(self, given: Input) -> Input:
        """Return an input whose sources say whose shell or file they are."""
        if given.kind in (InputKind.COMPOSE_FILES, InputKind.BUILD):
            own = (f"files@{self.id}",)
            tracked = {name for name in given.feeds if self._is_tracked(absolute(self._folder, name))}
            sources = {name: (GIT,) if name in tracked else own for name in given.feeds}
            return changed(given, feeds=sources, readable=(GIT, *own))
        if given.modified and self._is_tracked(absolute(self._folder, given.name)):
            given = changed(given, modified=0)  # a tracked file is as old as its clone
        named = {each: self._source(each) for each in set(given.readable).union(*given.feeds.values())}
        feeds = {key: tuple(named[each] for each in sources) for key, sources in given.feeds.items()}
        return changed(given, feeds=feeds, readable=tuple(named[each] for each in given.readable))

    def with_bound_sources(self, given: Input, path: Path, running: ServiceSpec | None) -> Input:
        """Return a bind with its files' sources, and with the running files that Git does not bring here."""

        def local(target: str) -> Path:
            return path / PurePosixPath(target).relative_to(given.target)

        feeds = {key: (GIT if self._is_tracked(local(key)) else f"files@{self.id}",) for key in given.feeds}
        # A folder without any untracked file is no source of them: it may have been cleaned, or cloned anew.
        readable = {source for (source,) in feeds.values()} | ({GIT} if self._index else set())
        deployed = bound_files(running, given.name, given.target) if running else {}
        absent = {local(key): key for key in deployed if key not in feeds}
        untracked = [file for file in absent if not self._is_tracked(file)]
        ignored = self._git("check-ignore", "-z", "--stdin", paths=untracked) if untracked else []
        unavailable = [
            key
            for file, key in absent.items()
            if str(file) in ignored or self._in_empty_submodule(file) or self._is_left_out(file, path)
        ]
        return changed(given, feeds=feeds, readable=tuple(sorted(readable)), unavailable=tuple(unavailable))

    def _in_empty_submodule(self, file: Path) -> bool:
        return any(not (each / ".git").exists() for each in self._index.intersection(file.parents))

    def _is_left_out(self, file: Path, bound: Path) -> bool:
        """Return whether Git still has a file whose whole folder is absent, as in a sparse checkout."""
        return file in self._index and not bound.exists()


def build_input(listing: Listing, context: str) -> Input:
    """Return the input for what a build reads although Git ignores it, except for tools' by-products."""
    read = {entry.path for entry in listing.entries}.intersection(_Checkout(listing.folder).ignored())
    names = [name for name in read if not any(map(PurePosixPath(name).match, _BY_PRODUCTS))]
    names.sort(key=lambda name: (name.count("/"), name))
    return Input(
        kind=InputKind.BUILD, name=context, optional=True, feeds=dict.fromkeys(names[:_BUILD_FILES], ())
    )


def last_specs(engine: Engine, stack: str) -> dict[str, ServiceSpec]:
    """Return the specs of a stack's services by their full names, with the outlines of removed ones."""
    running = {name_of(each): spec_of(each) for each in list_services(engine, Namespace(stack).filter)}
    return stored.inspect(engine, stack).removed | running


def input_report(
    project: Project, running: Mapping[str, ServiceSpec], dropped: Sequence[str], *, allow_unset: bool
) -> InputReport:
    """Return the report of a project's inputs. `running` has the stack's specs by their full names."""
    checkout, inputs = _Checkout(project.folder), project.inputs

    def reported(given: Input, service: str) -> Input:
        if given.kind is InputKind.BIND:
            return checkout.with_bound_sources(given, inputs.bound_paths[given.name], running.get(service))
        return checkout.with_sources(given)

    by_name = {f"{project.name}_{key}": listed for key, listed in inputs.services.items()}
    selection = ("-e", project.environment.name) if project.environment else ("-p", project.name)
    return InputReport(
        checkout=checkout.id,
        services={name: [reported(each, name) for each in listed] for name, listed in by_name.items()},
        shared=list(map(checkout.with_sources, inputs.shared)),
        dropped=[PurePosixPath(each).as_posix() for each in dropped],
        allow_unset=allow_unset,
        env_set=shoal_line("env", "set", *selection),
        secret_variables=sorted(inputs.secret_variables),
        inherits_from=project.environment.shared if project.environment else "",
    )
