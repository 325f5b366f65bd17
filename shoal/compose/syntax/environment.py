"""Read the `.env` beside a Compose file, in Compose's syntax. The environment overrides it."""

import re
from collections.abc import Iterator, Mapping
from functools import cached_property
from pathlib import Path

from cluster.errors import InvalidArgument
from cluster.values import text_file

_LINE = re.compile(
    r"""[ \t]*(?:export[ \t]+)?(?P<name>[a-zA-Z_][a-zA-Z0-9_.\-]*)[ \t]*
    (?:[=:][ \t]*(?:"(?P<double>(?:[^"\\]|\\.)*)"|'(?P<single>[^']*)'|(?P<plain>[^\n]*?)))?
    [ \t]*(?:(?:(?<=[ \t])|(?<=["'\n]))\#[^\n]*)?(?:\n|\Z)""",
    re.VERBOSE | re.DOTALL,
)
_BRACED = re.compile(r"\$\{([a-zA-Z_][a-zA-Z0-9_]*)\}")
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\", "$": "$"}


def parse(text: str, file: str, environment: Mapping[str, str] | None = None) -> dict[str, str | None]:
    """Parse `NAME=VALUE` lines; a name without a value gives None.

    `${NAME}` is replaced by what the environment or an earlier line says of it. Quotes around a value are
    taken off, and it may go on over several lines between them; in double quotes `\\n` is a line's end. ` #`
    begins a comment. Raises InvalidArgument with file and line.
    """
    variables: dict[str, str | None] = {}
    at = 0
    while at < len(text):
        end = text.find("\n", at)
        line = text[at : end if end >= 0 else len(text)].strip()
        if not line or line.startswith("#"):
            at = end + 1 if end >= 0 else len(text)
            continue
        given = _LINE.match(text, at)
        if given is None:
            number = text.count("\n", 0, at) + 1
            raise InvalidArgument(f"{file}:{number}: {line[:40]!r} sets no variable: write NAME=VALUE")
        value = given["single"] if given["single"] is not None else given["plain"]
        if given["double"] is not None:
            value = re.sub(r"\\(.)", _unescaped, given["double"], flags=re.DOTALL)
        if value is not None and given["single"] is None:
            known = {**variables, **(environment or {})}
            value = _BRACED.sub(lambda name: known.get(name[1]) or name[0], value)  # noqa: B023
        variables[given["name"]] = value
        at = given.end()
    return variables


def _unescaped(escape: re.Match[str]) -> str:
    return _ESCAPES.get(escape[1], escape[0])


class Variables(Mapping[str, str]):
    """`${…}` may use these variables: those of the environment, and else of the folder's `.env`.

    That file is read when something is asked that the environment does not say: `docker stack` never reads
    it, so one with a mistake keeps nobody from a stack that does not need it. Reading raises InvalidArgument.
    """

    def __init__(self, folder: Path, environment: Mapping[str, str]) -> None:
        self.path, self.environment = folder / ".env", environment

    @cached_property
    def _file(self) -> dict[str, str]:
        if not self.path.is_file():
            return {}
        given = parse(text_file.read(self.path), str(self.path), self.environment)
        return {name: value for name, value in given.items() if value is not None}

    def __getitem__(self, name: str) -> str:
        return self.environment[name] if name in self.environment else self._file[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._file | dict(self.environment))

    def __len__(self) -> int:
        return len(self._file | dict(self.environment))
