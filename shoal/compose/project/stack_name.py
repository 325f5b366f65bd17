"""A project's name is found alone, also where its files or variables would not do for a deployment."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file
from shoal.compose.project.discovery import PROJECT_NAME, Discovered, discover, is_dockerfile, usable_name
from shoal.compose.project.variables import parse_env, read_env, substitute
from shoal.compose.syntax.document import parse_all
from shoal.compose.syntax.node import Node, Remarks

_NAME_LINE = re.compile(r"""^["']?name["']?[^\S\n]*:.*""", re.MULTILINE)


def stack_name(
    folder: Path, environ: Mapping[str, str], files: Sequence[str] = (), env_files: Sequence[str] = ()
) -> str:
    """Return the name under which `shoal deploy` deploys a folder's project.

    Raises InvalidArgument where a mistake or an unset variable may hide the name: a guess could be the name
    of another stack.
    """
    return name_in(discover(folder, files, env_files, environ, Remarks(), readable_variables))


def name_in(discovered: Discovered) -> str:
    """Return the name that a project's variables or files give it. Raises as `stack_name`."""
    if given := discovered.variables.get(PROJECT_NAME):
        return given
    name, unset = "", list[str]()
    for path in discovered.files:
        for root in documents(path):
            if odd := [
                key for key in root.items if key != "name" and key.split()[:1] in (["name"], ["name:"])
            ]:
                raise InvalidArgument(
                    f"{path.name}: the key {odd[0]!a} contains an unusual space character: write `name: NAME`"
                )
            if (node := root.items.get("name")) is not None and isinstance(node.value, str):
                name = substitute(node.value, discovered.variables, unset.append) or name
    if unset:
        raise InvalidArgument(f"the project's name needs the variable {unset[0]}, which is not set")
    return usable_name(name or discovered.folder.name)


def documents(path: Path) -> list[Node]:
    """Return a file's documents; of one that is no YAML, only the line of the name."""
    text = "" if is_dockerfile(path) else text_file.read(path)
    try:
        return parse_all(text, path.name, Remarks(), None)
    except InvalidArgument:
        lines = _NAME_LINE.findall(text)
        if len(lines) > 1:  # as in a merge conflict
            raise
        return parse_all("".join(lines), path.name, Remarks(), None)


def readable_variables(
    path: Path, known: Mapping[str, str], remarks: Remarks, earlier: Mapping[str, str]
) -> dict[str, str]:
    """Read an env file without its wrong lines, unless those are Compose's own settings."""
    try:
        return read_env(path, known, remarks, earlier)
    except InvalidArgument as mistake:
        variables: dict[str, str] = {}
        for line in text_file.read(path).splitlines():
            try:
                variables |= parse_env(line, str(path), known, remarks, {**earlier, **variables})
            except InvalidArgument:
                if "COMPOSE_" in line:
                    raise mistake from None
        return variables
