"""Find a project's files, variables and name, as `docker compose` does."""

import os
import re
import unicodedata
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import filterfalse, product
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file
from cluster.values.booleans import yes_or_no
from shoal.compose.project.variables import read_env, substitute
from shoal.compose.syntax.document import parse_all
from shoal.compose.syntax.node import Remarks, placed

NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDES = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
DOCKERFILES = ("Dockerfile", "dockerfile")
PROJECT_NAME = "COMPOSE_PROJECT_NAME"
ReadEnv = Callable[[Path, Mapping[str, str], Remarks, Mapping[str, str]], dict[str, str]]


@dataclass(frozen=True)
class Discovered:
    """A project has these files, later ones over earlier ones, and these variables."""

    files: Sequence[Path]
    variables: Mapping[str, str]
    env_files: Sequence[Path]
    """These were named in place of `.env`."""

    @property
    def folder(self) -> Path:
        """Relative paths start from the first file's folder."""
        return self.files[0].parent


def absolute(folder: Path, path: str) -> Path:
    """Return a path that starts from a folder, without following links."""
    return Path(os.path.abspath(folder / path))


def discover(
    folder: Path,
    files: Sequence[str],
    env_files: Sequence[str],
    environ: Mapping[str, str],
    remarks: Remarks,
    read: ReadEnv = read_env,
) -> Discovered:
    """Find the project for a command that is run in a folder. Raises InvalidArgument."""
    paths = [absolute(folder, each) for each in files]
    named = [absolute(folder, each) for each in env_files or listed(environ.get("COMPOSE_ENV_FILES", ""))]
    usual = not named and not yes_or_no(environ.get("COMPOSE_DISABLE_ENV_FILE", ""))
    first = paths[0].parent if paths else absolute(folder, ".")
    variables = with_env_files(environ, dot_env(first) if usual else named, remarks, read)
    if not paths:
        separator = variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
        paths = [
            absolute(folder, each) for each in variables.get("COMPOSE_FILE", "").split(separator) if each
        ]
    paths = paths or _usual_files(first, remarks)
    if usual and paths[0].parent != first:
        variables = with_env_files(variables, dot_env(paths[0].parent), remarks, read)
    return Discovered(paths, variables, named)


def listed(text: str) -> list[str]:
    """Return the items of a variable that has commas between them."""
    return [each.strip() for each in text.split(",") if each.strip()]


def dot_env(folder: Path) -> list[Path]:
    """Return the folder's `.env`, if it has one."""
    return [path] if (path := folder / ".env").is_file() else []


def with_env_files(
    variables: Mapping[str, str], paths: Sequence[Path], remarks: Remarks, read: ReadEnv = read_env
) -> dict[str, str]:
    """Return the variables with those that the files add; a later file wins. Raises InvalidArgument."""
    added: dict[str, str] = {}
    for path in paths:
        added |= read(path, variables, remarks, added)
    return {**added, **variables}


def _usual_files(start: Path, remarks: Remarks) -> list[Path]:
    """Return the Compose file of the nearest folder that has one, and the override file beside it.

    Where no folder has one, the nearest Dockerfile stands for it.
    """
    for wanted, folder in product((NAMES, DOCKERFILES), (start, *start.parents)):
        main, over = ([name for name in names if (folder / name).is_file()] for names in (wanted, OVERRIDES))
        if main:
            for names in (main if wanted is NAMES else [], over):
                if len(names) > 1:
                    remarks.tell(f"{names[0]} is read, and {', '.join(names[1:])} beside it is not")
            return [folder / name for name in (main[0], *over[:1])]
    raise InvalidArgument(f"{start} has no Compose file and no Dockerfile: write one, or name a file with -f")


def is_dockerfile(path: Path) -> bool:
    """Return whether a project's file is a Dockerfile, which implies a Compose file that has no `name`."""
    return path.name in DOCKERFILES


def project_name(given: str | None, discovered: Discovered) -> str:
    """Return the name that is given, else that of the variable, of the last file with one, or of the folder.
    Raises InvalidArgument."""
    if name := given or discovered.variables.get(PROJECT_NAME):
        return name
    name = ""
    for path in filterfalse(is_dockerfile, discovered.files):
        for root in parse_all(text_file.read(path), path.name, Remarks(), None):
            if (node := root.items.get("name")) is not None and isinstance(node.value, str):
                with placed(node):
                    name = substitute(node.value, discovered.variables, lambda name: None) or name
    return usable_name(name or discovered.folder.name)


def usable_name(name: str) -> str:
    """Return a name with only the characters that Compose keeps. Raises InvalidArgument."""
    composed = unicodedata.normalize("NFC", name)  # macOS may store accents apart
    if plain := re.sub("[^a-z0-9_-]", "", composed.lower()).strip("_-"):
        return plain
    raise InvalidArgument(f"{name!r} can't be turned into a stack name: write `name:` in the file")
