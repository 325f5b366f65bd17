"""Env files (`env_file`, `--env-file`) are read as docker reads them: each value literally.

Quotes, a `#` behind a value and blanks at its end are part of the value.
"""

from collections.abc import Mapping
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file


def read(path: Path, environment: Mapping[str, str]) -> dict[str, str]:
    """Read and parse an env file. Raises InvalidArgument, also when the file can't be read."""
    return parse(text_file.read(path), str(path), environment)


def parse(text: str, file: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Parse `NAME=VALUE` lines. A name alone takes its value from `environment`, or is left out.

    Blank lines and those that begin with # don't count, nor does `export` before a name.
    Raises InvalidArgument with file and line.
    """
    variables: dict[str, str] = {}
    for number, line in enumerate(text.split("\n"), 1):
        line = line.lstrip()
        if not line or line.startswith("#"):
            continue
        name, equals, value = line.removeprefix("export ").lstrip().partition("=")
        if not name or " " in name or "\t" in name:
            raise InvalidArgument(
                f"{file}:{number}: {name!r} is no variable's name: write NAME=VALUE, without blanks before ="
            )
        if equals:
            variables[name] = value
        elif name in environment:
            variables[name] = environment[name]
    return variables
