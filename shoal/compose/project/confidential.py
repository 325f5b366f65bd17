"""Find the files that must not become configs, whose content anyone who may inspect them can read."""

import glob
import os
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path

from shoal.compose.project.origin import origin, path
from shoal.compose.syntax.node import ComposeError, Node
from shoal.compose.syntax.reading import X_SHOAL

_NAME = re.compile(
    r"(.*\.)?env([._-].*|rc)?|.*\.(key|p12|pfx|jks|keystore|tfvars)"
    r"|\.(dev\.vars(\..*)?|flaskenv|git-credentials|htpasswd|netrc|npmrc|pgpass|pypirc)",
    re.IGNORECASE,
)
_COPY = re.compile(
    r"#(.+)#|\.(.+)\.sw[a-p]|(.+?)(?:\.~\d+~|~|[._-](?:bak|backup|copy|old|orig|save|tmp|\d+)| copy)",
    re.IGNORECASE,
)
"""Editors and people give such names to the copy of a file; the group is the original's name."""
_WORD = re.compile(r""""([^"]+)"|'([^']+)'|((?:\\.|[^\s"'<>|&;()=`])+)""")
_PRIVATE_KEY = re.compile(rb"BEGIN [A-Z0-9 ]{0,30}PRIVATE KEY|PuTTY-User-Key-File-|AGE-SECRET-KEY-1")


def declared(root: Node, start: Path) -> Iterator[Path]:
    """Yield the env files of all services and the sources of all secrets, whether they are in use or not.

    The tree names its own files as seen from `start`.
    """
    yield from sources(root)
    for secret in root.items.get("secrets", root.of(None)).items.values():
        if command := secret.items.get(X_SHOAL, root.of(None)).items.get("command"):
            yield from _named_by(command)
        if "content" in secret.items:
            yield start / secret.items["content"].file


def sources(root: Node) -> Iterator[Path]:
    """Yield the files that secrets name with `file`, and services with `env_file`."""
    named = [secret.items.get("file") for secret in root.items.get("secrets", root.of(None)).items.values()]
    for service in root.items.get("services", root.of(None)).items.values():
        if (node := service.items.get("env_file")) is not None:
            named += (item.items.get("path", item) for item in node.listed)
    for each in filter(None, named):
        with suppress(ComposeError):  # its reader reports it, if it is in use
            yield path(each)


def _named_by(command: Node) -> Iterator[Path]:
    """Yield the files that a secret's command names: it may print them. As it may change its folder, a
    word that is no path from here gives a bare name, which stands for every file of that name."""
    for node in command.within():
        for word in _words(node.value) if isinstance(node.value, str) else ():
            if os.path.isfile(file := origin(node).folder / os.path.expanduser(word)):
                yield file
            elif matches := glob.glob(os.path.expanduser(word), root_dir=origin(node).folder):
                yield from (origin(node).folder / each for each in matches)
            elif name := Path(word).name:
                yield Path(name)


def _words(text: str) -> set[str]:
    """Return what may be a path in a text: all of it, and its words, also those within quotes."""
    candidates = {text}
    for double, single, plain in _WORD.findall(text.replace("\0", " ")):
        candidates |= {plain, plain.replace("\\", "")} if plain else _words(double or single)
    return candidates


def is_confidential(file: Path, data: bytes, known: Collection[Path]) -> bool:
    """Return whether a file is one of the `known` ones under any name, looks like credentials, or is
    named like a copy of either."""
    paths = [*_with_originals(file), *_with_originals(file.resolve())]
    if any(_NAME.fullmatch(each.name) for each in paths) or _PRIVATE_KEY.search(data):
        return True
    for each, other in product(paths, known):
        with suppress(OSError):
            if each.samefile(other) if other.parent != Path() else each.name == other.name:
                return True
    return False


def _with_originals(file: Path) -> Iterator[Path]:
    """Yield a file, and those that it is a copy of, to judge by its name."""
    yield file
    if copy := _COPY.fullmatch(file.name):
        yield from _with_originals(file.parent / "".join(copy.groups("")))
