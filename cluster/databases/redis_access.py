"""Redis and Valkey answer nothing without a login, and their images have no variable for one.

So the places where a service may keep its password are derived from its command. A node looks them up with
`logins`, and the flush script does the same inside the container with `script_input`.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise, takewhile
from typing import Literal, NamedTuple

NEEDS_LOGIN = b"-NOAUTH"
"""The server checks the login first, so this answer hides whether it is still loading."""
LOGGED_IN = b"+OK"
_MAX_PLACES = 16
_MAX_PASSWORD = 4096
"""The server disconnects a client that sends much more before it has logged in."""
_PASSWORD_VARIABLES = ("REDISCLI_AUTH", "REDIS_PASSWORD", "VALKEY_PASSWORD")
_FILE_VARIABLES = ("REDIS_PASSWORD_FILE", "VALKEY_PASSWORD_FILE")
_OPTION_VARIABLES = ("REDIS_ARGS", "VALKEY_EXTRA_FLAGS")
"""The entrypoints of redis-stack and Valkey append these variables to the server's command."""
_SHELL_OPTION = re.compile(r"-[a-z]*c")
_VARIABLE = re.compile(r"\$\{?(\w+)(?:[:?-][^}]*)?\}?")
_READ_FILE = re.compile(r"""(?:\$\(|`) *(?:cat +|< *)["']?([^\s"'`)]+)""")
_REQUIREPASS = re.compile(r"""^ *requirepass +["']?(.*[^"' \n])""", re.MULTILINE)


class _Place(NamedTuple):
    """The password of `user` may be here. The default user is ""."""

    kind: Literal["text", "variable", "file", "file-variable", "config"]
    value: str
    user: str = ""


def logins(
    command: Sequence[str], variables: Mapping[str, str], read: Callable[[str], str]
) -> list[tuple[str, str]]:
    """Return the pairs of user and password to try. `read` returns a file's text, or "" for no file."""

    def password(place: _Place) -> str:
        match place.kind:
            case "text":
                return place.value
            case "variable":
                return variables.get(place.value, "")
            case "file":
                return read(place.value).rstrip("\n")
            case "file-variable":
                return read(variables[place.value]).rstrip("\n") if variables.get(place.value) else ""
            case "config":
                return str(next(reversed(_REQUIREPASS.findall(read(place.value))), ""))

    found = ((place.user, password(place)) for place in _places(_words(command, variables)))
    return list(dict.fromkeys(pair for pair in found if 0 < len(pair[1]) <= _MAX_PASSWORD))


def login_command(user: str, password: str) -> bytes:
    """Return the AUTH command in the server's protocol."""
    words = [word.encode() for word in ("AUTH", user, password) if word]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def script_input(command: Sequence[str], env: Iterable[str]) -> bytes:
    """Return the flush script's input: a line with the port, and three lines for each place of a password."""
    words = _words(command, dict(each.partition("=")[::2] for each in env))
    port = dict(pairwise(words)).get("--port", "")
    places = ((each.user, each.kind, each.value) for each in _places(words))
    lines = [line for place in places if "\n" not in "".join(place) for line in place]
    return "".join(f"{line}\n" for line in (port if port.isdigit() else "", *lines)).encode()


def _words(command: Sequence[str], variables: Mapping[str, str]) -> list[str]:
    """Return a command's words, followed by those of its shell script and of the variables with options."""
    words = list(command)
    scripts = [script for option, script in pairwise(command) if _SHELL_OPTION.fullmatch(option)]
    for text in (*scripts, *(variables.get(name, "") for name in _OPTION_VARIABLES)):
        with suppress(ValueError):  # unbalanced quotes
            words += shlex.split(text)
    return words


def _places(words: Sequence[str]) -> list[_Place]:
    places: list[_Place] = []
    for index, (option, value) in enumerate(pairwise(words)):
        if option == "--requirepass":
            places += _places_of(value)
        elif option == "--user":  # an ACL user's rules follow, and `>` marks a password
            rules = takewhile(lambda word: not word.startswith("--"), words[index + 1 :])
            user, _, rest = " ".join(rules).partition(" ")
            for password in re.findall(r"(?:^| )>(\$\(.*?\)|\S+)", rest):
                places += (each._replace(user=user) for each in _places_of(password))
    places += (_Place("variable", name) for name in _PASSWORD_VARIABLES)
    places += (_Place("file-variable", name) for name in _FILE_VARIABLES)
    places += (place for word in words for place in _files_read_in(word))  # as in PW=$(cat FILE)
    places += (_Place("config", word) for word in words if word.endswith(".conf") and " " not in word)
    return list(dict.fromkeys(places))[:_MAX_PLACES]


def _places_of(word: str) -> Iterator[_Place]:
    """Yield what a word stands for if a shell has read it, and the word itself in case none has."""
    if variable := _VARIABLE.fullmatch(word):
        yield _Place("variable", variable[1])
    yield from _files_read_in(word)
    yield _Place("text", word)


def _files_read_in(word: str) -> Iterator[_Place]:
    for path in _READ_FILE.findall(word):
        variable = _VARIABLE.fullmatch(path)
        yield _Place("file-variable", variable[1]) if variable else _Place("file", path)
