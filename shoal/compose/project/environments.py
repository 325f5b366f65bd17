"""An environment's name fixes a project's cluster, stack, override file and variables together."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, TypedDict

from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.client.stacks.namespace import Namespace
from shoal.compose.project.discovery import OVERRIDES, PROJECT_NAME, Discovered, discover, with_env_files
from shoal.compose.project.stack_name import documents, name_in, readable_variables
from shoal.compose.project.variables import substitute
from shoal.compose.syntax import reading
from shoal.compose.syntax.document import parse_all
from shoal.compose.syntax.node import ComposeError, Node, Remarks, placed
from shoal.compose.syntax.reading import X_SHOAL

KEY = "environments"
VARIABLE = "SHOAL_ENVIRONMENT"
PRODUCTION = ("production", "prod")
"""The environment with the project's own stack has these two names."""
_NAME = re.compile(r"[a-z0-9]+(?:-[a-z0-9]+)*(?:-\*)?")
_TOP = re.compile(rf"^{X_SHOAL}\b", re.MULTILINE)
_DECLARATION = re.compile(rf"^[^#\n]*?\b{KEY}\s*:", re.MULTILINE)
_ANY, _ALL = "-*", "-all"
_WORD = re.compile(r"[^\W_]+")
_SUBSTITUTION = re.compile(r"\$\{[^${}]*\}")


class _Declared(TypedDict, total=False):
    host: Annotated[str, reading.text]
    context: Annotated[str, reading.text]
    stack: Annotated[str, reading.text]
    file: Annotated[str, reading.text]


def _mentions(text: str, name: str) -> bool:
    """Tell whether a text contains a name, with its whole number: `pr-12` does not mention `pr-1`."""
    end_of_number = r"(?!\d)" if name[-1:].isdigit() else ""
    return re.search(re.escape(name) + end_of_number, text) is not None


@dataclass(frozen=True)
class Environment:
    """An environment is one of the places where a project runs."""

    name: str
    project: str
    stack: str
    override: Path | None = None
    env_files: tuple[Path, ...] = ()
    """These exist; a later one wins."""
    host: str = ""
    context: str = ""
    declared: bool = False
    shared: str = ""
    """All environments of a pattern get the values that the cluster keeps for this stack."""
    others: tuple[str, ...] = ()
    """These are the names of the project's other environments, as their files have them."""
    common_words: frozenset[str] = frozenset()
    """Every environment gets these words from the main file, so they contain this one's name by chance."""

    @property
    def previews(self) -> str:
        """Return the pattern of the stacks of a preview and its like, as `shop-pr-*`; "" for no preview."""
        return self.shared and self.shared.removesuffix(_ALL) + _ANY

    @property
    def is_production(self) -> bool:
        """Tell whether this environment may take over the stack that was deployed without one."""
        return self.name in PRODUCTION

    def owns(self, name: str) -> bool:
        """Tell whether something of this name is this environment's, and no other's."""
        name = _WORD.sub(lambda word: "/" if word[0] in self.common_words else word[0], name)
        if self.is_production or _mentions(name, self.stack):
            return True
        if self.name in self.project:  # production's `devblog_db` does not belong to the environment `dev`
            name = name.replace(self.project, "/", 1)
        return _mentions(name, self.name)

    def check_file(self, path: Path) -> None:
        """Raise InvalidArgument if a file is named as another environment's, or is a link to one."""
        if path == self.override and not path.is_symlink():
            return
        for name in (path.name, path.resolve().name):
            parts = name.split(".")  # .env.NAME, or compose.NAME.yaml
            other = (
                "production" if name == ".env" else parts[-1 if name.startswith(".env.") else 1 - len(parts)]
            )
            if other in self.others:
                raise InvalidArgument(
                    f"{name} belongs to environment {other}, so it can't be used for environment {self.name}"
                )

    def discover(
        self, folder: Path, files: Sequence[str], environ: Mapping[str, str], remarks: Remarks
    ) -> Discovered:
        """Find the files and variables, without `.env` and the usual override. Raises InvalidArgument."""
        for each in self.env_files:
            self.check_file(each)
        own = {"COMPOSE_DISABLE_ENV_FILE": "1", "COMPOSE_ENV_FILES": "", VARIABLE: self.name}
        usual = discover(folder, files, list(map(str, self.env_files)), {**environ, **own}, remarks)
        if usual.variables.get(PROJECT_NAME, self.stack) not in ("", self.project, self.stack):
            raise InvalidArgument(
                f"{PROJECT_NAME} says {usual.variables[PROJECT_NAME]}, but environment {self.name} is stack "
                f"{self.stack}: remove the variable, and write `stack:` under {X_SHOAL}.{KEY}.{self.name}"
            )
        paths = [each for each in usual.files if files or each.name not in OVERRIDES]
        more = [self.override] if self.override and self.override not in paths else []
        return Discovered([*paths, *more], usual.variables, usual.env_files)


class Environments:
    """These are the environments of the project in a folder. Raises InvalidArgument.

    They are found also where the files or variables would not do for a deployment.
    """

    def __init__(self, folder: Path, files: Sequence[str], environ: Mapping[str, str]) -> None:
        self._environ = environ
        self._usual = discover(folder, files, (), environ, Remarks(), readable_variables)
        self._of_stacks: dict[str, str] = {}
        self.declared: dict[str, Node] = {}
        for path in self._usual.files:
            for node in _declarations(path):
                self.declared |= reading.mapping(node)
        for name, node in self.declared.items():
            with placed(node):
                _check_name(name)

    def get(self, name: str) -> Environment:
        """Return an environment; a pattern stands for what its environments share. Raises InvalidArgument."""
        _check_name(name)
        name = PRODUCTION[0] if name in PRODUCTION else name
        key = self._key(name)
        if (self.declared or name.endswith(_ANY)) and not key and name not in PRODUCTION:
            raise InvalidArgument(
                f"there is no environment {name}: the files have {', '.join(self.declared) or 'none'}. If "
                "the files declare any environment, they must declare all, including those already "
                f"deployed: add `{name}: {{}}` under `{X_SHOAL}: {{{KEY}: …}}` at the top of "
                f"{self._usual.files[0].name}"
            )
        stem, folder, project = (key or name).removesuffix(_ANY), self._usual.folder, name_in(self._usual)
        stems = PRODUCTION[::-1] if name in PRODUCTION else (stem,)
        paths = (folder / f".env.{each}" for each in dict.fromkeys((*stems, name)))
        env_files = tuple(each for each in paths if each.is_file())
        given = self._settings(key, env_files)
        usual_stack = project if name in PRODUCTION else f"{project}-{name.replace(_ANY, _ALL)}"
        stack = Namespace(given.get("stack") or usual_stack).name
        return Environment(
            name,
            project,
            stack,
            folder / given["file"] if "file" in given else self._override(stems),
            env_files,
            given.get("host", ""),
            given.get("context", ""),
            bool(key),
            f"{project}-{stem}{_ALL}" if key.endswith(_ANY) and key != name else "",
            tuple(each for each in self._names() if each not in (stem, name) and not _alike(each, name)),
            _words_containing(name, self._usual.files[0]) - set(_WORD.findall(stack)),
        )

    def of_stack(self, stack: str) -> str:
        """Return the environment to which the project's files give a stack, or ""."""
        if stack not in self._of_stacks:
            self._of_stacks[stack] = self._of_stack(stack)
        return self._of_stacks[stack]

    def _of_stack(self, stack: str) -> str:
        for key, node in self.declared.items():
            if "stack" in node.items:
                with suppress(InvalidArgument):  # another environment's variables need not be set here
                    if stack == node.items["stack"].value or stack == self.get(key).stack:
                        return PRODUCTION[0] if key in PRODUCTION else key
        if stack == (project := name_in(self._usual)):
            return PRODUCTION[0]
        name = stack.removeprefix(f"{project}-")
        if name == stack or name in PRODUCTION or not _NAME.fullmatch(name):
            return ""
        if name.endswith(_ALL) and (pattern := name.removesuffix(_ALL) + _ANY) in self.declared:
            return pattern
        has_files = (self._usual.folder / f".env.{name}").is_file() or self._override([name])
        return name if self._key(name) or (not self.declared and (has_files or name in self._names())) else ""

    def _key(self, name: str) -> str:
        """Return the key that declares an environment: its name, else the longest pattern; or ""."""
        if spelt := [key for key in self.declared if key == name or _alike(key, name)]:
            if len(spelt) > 1:
                raise ComposeError(self.declared[spelt[1]], "prod is another name for production: keep one")
            return spelt[0]
        patterns = [key for key in self.declared if key.endswith(_ANY) and name.startswith(key[:-1])]
        key = "" if name.endswith(_ANY) else max(patterns, key=len, default="")
        if key and name == key.replace(_ANY, _ALL):
            raise InvalidArgument(
                f"the name {name} is reserved for the variables that all {key} environments share: choose "
                "another name"
            )
        return key

    def _names(self) -> list[str]:
        return list(
            dict.fromkeys((*(key.removesuffix(_ANY) for key in self.declared), *PRODUCTION, "staging"))
        )

    def _override(self, stems: Sequence[str]) -> Path | None:
        names = (name.replace("override", stem) for name in OVERRIDES for stem in stems)
        paths = [path for name in names if (path := self._usual.folder / name).is_file()]
        if len(paths) > 1:
            raise InvalidArgument(
                f"{paths[0].name} and {paths[1].name} both belong to environment {stems[-1]}: keep one"
            )
        return paths[0] if paths else None

    def _settings(self, key: str, env_files: Sequence[Path]) -> _Declared:
        if (node := self.declared.get(key)) is None or node.value is None:
            return {}
        variables = with_env_files(self._environ, env_files, Remarks(), readable_variables)

        def filled(item: Node) -> Node:
            with placed(item):
                if not (text := substitute(reading.text(item), variables, _refuse_unset).strip()):
                    raise InvalidArgument("this is empty: give it a value, or leave it out")
                return item.of(text)

        given = reading.record(node.of(dict(reading.entries(node, filled))), _Declared)
        if "host" in given and "context" in given:
            raise ComposeError(node, "host and context both name a cluster: keep one")
        if "stack" in given and key.endswith(_ANY):
            raise ComposeError(
                node.items["stack"],
                "an environment pattern can't set `stack`, because its stacks are named after the project",
            )
        return given


def _declarations(path: Path) -> list[Node]:
    """Return a file's declarations. Raises InvalidArgument if a mistake may hide one, and its cluster."""
    tops = (root.items.get(X_SHOAL, root.of(None)) for root in documents(path))
    if not (nodes := [top.items[KEY] for top in tops if KEY in top.items]):
        text = text_file.read(path)
        if _TOP.search(text) and _DECLARATION.search(text):
            parse_all(text, path.name, Remarks(), None)
            raise InvalidArgument(
                f"{path.name}: `{KEY}` must be directly under `{X_SHOAL}`: check the indentation and spaces"
            )
    return nodes


def _words_containing(name: str, main_file: Path) -> frozenset[str]:
    """Return the file's literal words that contain an environment's name, as `latest` contains `test`."""
    if name in PRODUCTION or name in _WORD.findall(main_file.name):  # such a file is the environment's own
        return frozenset()
    sections = (node for root in documents(main_file) for key, node in root.items.items() if key != X_SHOAL)
    words = set()
    for section in sections:
        for node in section.within():
            text = node.value if isinstance(node.value, str) else " ".join(node.items)
            words.update(_WORD.findall(_SUBSTITUTION.sub("/", text)))
    return frozenset(word for word in words if name in word and word != name)


def _alike(one: str, other: str) -> bool:
    return one in PRODUCTION and other in PRODUCTION


def _refuse_unset(name: str) -> None:
    raise InvalidArgument(f"the variable {name} is not set")


def _check_name(name: str) -> None:
    if not _NAME.fullmatch(name) or name == "override":
        raise InvalidArgument(
            f"{name!r} is not a valid environment name: use lowercase letters, digits and -, as in staging "
            "or pr-12. A pattern ends in -*"
        )
