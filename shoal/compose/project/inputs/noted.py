"""The loader notes each input that a project's services refer to, and whether this checkout has it."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path, PurePosixPath

from cluster.inputs.specs import environment_of
from cluster.objects.stacks.inputs import CLUSTER, EVERYTHING, SHELL, Feeds, Input, InputKind
from cluster.spec import ServiceSpec
from shoal.compose.project.discovery import with_env_files
from shoal.compose.project.origin import shown
from shoal.compose.project.stack_name import readable_variables
from shoal.compose.syntax.long_form import LongMount
from shoal.compose.syntax.node import ComposeError, Node, Remarks

FILE = "file:"
"""A source that is a file has this before its path. A deployment adds whose file it is."""


def place_of(node: Node) -> str:
    """Return the file and line of a value."""
    return f"{node.file}:{node.line}"


class Inputs:
    """These are a project's inputs. `deployed` is asked for the running specs only when they matter."""

    def __init__(
        self, folder: Path = Path(), deployed: Callable[[], Mapping[str, ServiceSpec]] = dict, stack: str = ""
    ) -> None:
        self._folder, self._deployed, self._stack = folder, deployed, stack
        self.secret_variables: set[str] = set()
        """These variables have the content of secrets."""
        self.mistakes: list[ComposeError] = []
        """These are raised late, so that one refusal names every missing file."""
        self.services: dict[str, list[Input]] = {}
        """By the services' keys in the file."""
        self.shared: list[Input] = []
        self.bound_paths: dict[str, Path] = {}
        """The binds have these paths on this machine, by their inputs' names."""
        self.variable_sources: dict[str, str] = {}
        self.readable: tuple[str, ...] = ()
        """The variables were looked for in these sources. A shell is none: no two are the same."""

    @cached_property
    def running(self) -> Mapping[str, ServiceSpec]:
        """The stack's specs by full name. Without any, nothing can stand in for a missing file."""
        return self._deployed()

    def runs_with(self, service: str, variable: str) -> bool:
        """Return whether the service with this key is deployed with a variable in its environment."""
        return variable in environment_of(self.running.get(f"{self._stack}_{service}", ServiceSpec()))

    def note_secret_variables(self, root: Node) -> None:
        """Note the variables from which a project's secrets are made."""
        secrets = root.items["secrets"].items.values() if "secrets" in root.items else ()
        named = (each.items.get("environment") for each in secrets)
        self.secret_variables = {str(each.value) for each in named if each is not None}

    def add(self, service: str, given: Input) -> None:
        """Note an input of the service with this key."""
        self.services.setdefault(service, []).append(given)

    def add_bind(
        self, service: str, name: str, mount: LongMount, files: Sequence[str], *, lacks_file: bool
    ) -> None:
        """Note a bind that gives the container these `files`. It `lacks_file` if it names a missing file."""
        self.bound_paths[name] = mount["path"]
        bind = Input(
            kind=InputKind.BIND,
            name=name,
            place=place_of(mount["place"]),
            target=str(PurePosixPath(mount["target"])),
            missing=not files,
            optional=not lacks_file,
            feeds=dict.fromkeys(files, ()),
        )
        self.add(service, bind)

    def name_of(self, file: Path) -> str:
        """Return a file's name in a form that is the same in every checkout."""
        return shown(file, self._folder)

    def source_of(self, file: Path) -> str:
        """Return a file as a source."""
        return FILE + self.name_of(file)

    def trace_variables(self, files: Sequence[Path], shell: Iterable[str], kept: Iterable[str]) -> None:
        """Note where each variable comes from. Later sources win."""
        files = [each for each in files if each.is_file()]  # a pipe can't be read again
        for file in files:
            names = with_env_files({}, [file], Remarks(), readable_variables)
            self.variable_sources |= dict.fromkeys(names, self.source_of(file))
        self.variable_sources |= dict.fromkeys(shell, SHELL) | dict.fromkeys(kept, CLUSTER)
        self.readable = (CLUSTER, *map(self.source_of, files))

    def variable(self, name: str, key: str, *, is_set: bool, optional: bool, place: str = "") -> Input:
        """Return the input for a variable that feeds one key."""
        return Input(
            kind=InputKind.VARIABLE,
            name=name,
            place=place,
            missing=not is_set,
            optional=optional,
            feeds={key: (self.variable_sources.get(name, SHELL),) if is_set else ()},
            readable=self.readable,
        )

    def note_compose_files(self, files: Sequence[Path], variables: Mapping[str, str], *, named: bool) -> None:
        """Note the override files, and the variable that chooses the files unless the user `named` them."""
        overrides: Feeds = {self.name_of(each): () for each in files[1:]}
        self.shared.append(Input(kind=InputKind.COMPOSE_FILES, name="", optional=True, feeds=overrides))
        if not named:
            is_set = "COMPOSE_FILE" in variables
            self.shared.append(self.variable("COMPOSE_FILE", EVERYTHING, is_set=is_set, optional=True))

    def absent_files(self) -> list[str]:
        """Return a sentence for each required file that only the running stack can stand in for."""
        sentences = {
            each.name: f"{each.place}: {each.name} is missing here"
            for inputs in self.services.values()
            for each in inputs
            if each.missing and not each.optional and each.kind is not InputKind.VARIABLE
        }
        return list(sentences.values())
