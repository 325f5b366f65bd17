"""A value of a merged project still knows the folder and the variables of the file that it came from."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import cast

from shoal.compose.syntax import reading
from shoal.compose.syntax.node import Node


class Origin(str):
    """An origin is a file's name as messages show it, with what its values are read against."""

    folder: Path
    variables: Mapping[str, str]

    @classmethod
    def of(cls, name: str, folder: Path, variables: Mapping[str, str]) -> "Origin":
        """Return the origin of a file whose relative paths start from `folder`."""
        made = cls(name)
        made.folder, made.variables = folder, variables
        return made


def origin(node: Node) -> Origin:
    """Return the origin of a value of a project."""
    return cast("Origin", node.file)


def home(variables: Mapping[str, str]) -> str:
    """Return the folder that `~` stands for."""
    return variables.get("HOME") or os.path.expanduser("~")


def path(node: Node) -> Path:
    """Read a path on the user's machine."""
    text = reading.text(node)
    if text.startswith("~"):
        text = os.path.join(home(origin(node).variables), text[1:].lstrip("/\\"))
    return Path(os.path.abspath(origin(node).folder / text))


def shown(path: Path, folder: Path) -> str:
    """Return a path as seen from a folder, with slashes."""
    try:
        return Path(os.path.relpath(path, folder)).as_posix()
    except ValueError:  # another drive
        return path.as_posix()
