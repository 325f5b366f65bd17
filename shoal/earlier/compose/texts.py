"""Read plain words, variables and env files by the rules of the first release."""

import re
from collections.abc import Mapping

from cluster.errors import InvalidArgument
from shoal.compose.syntax import plain_words
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import ComposeError, Node

_INTEGER = re.compile(r"[-+]?[0-9]{1,40}|0x[0-9a-fA-F]+|0o[0-7]+")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_NAME = re.compile(r"[a-zA-Z_][a-zA-Z0-9_.\-]*")
_TOKEN = re.compile(
    r"\$\$|\$(?P<bare>[a-z_]\w*)|\$\{(?P<name>[a-z_]\w*)(?:\}|(?P<operator>:?[-?+]))|[^$}]+|.",
    re.ASCII | re.DOTALL | re.IGNORECASE,
)
_MAX_DEPTH = 20


def scalar(text: str) -> plain_words.Scalar:
    """Return the value of a word without quotes: dates and `1_000` are texts. A fraction is given as the text
    that it became in labels and variables."""
    if not text or text[0] not in "+-.0123456789":
        return plain_words.scalar(text)
    if _INTEGER.fullmatch(text):
        octal = re.fullmatch("[-+]?0[0-7]+", text)
        return int(text, 8 if octal else 0 if text[1:2] in ("x", "o") else 10)
    if not _FLOAT.fullmatch(text):
        return text
    number = float(text)
    return int(number) if number.is_integer() and abs(number) < 1e15 else str(number)


def fill(variables: Mapping[str, str], text: str, node: Node) -> str:
    """Return the text with its variables filled in, also those within a default. Raises ComposeError."""
    tokens = _TOKEN.finditer(text)

    def until_brace(depth: int, used: bool) -> str:
        made = ""
        for token in tokens:
            name, operator = token["bare"] or token["name"], token["operator"]
            if token[0] == "}" and depth:
                return made
            if token[0] == "$" or depth > _MAX_DEPTH:
                break
            if not name:
                made += "$" if token[0] == "$$" else token[0]
            elif not operator:
                made += variables.get(name, "")
            else:
                given = bool(variables.get(name)) if operator[0] == ":" else name in variables
                takes_word = given == operator.endswith("+")
                word = until_brace(depth + 1, used and takes_word)
                if used and takes_word and operator.endswith("?"):
                    break
                made += word if takes_word else variables.get(name, "")
        else:
            if not depth:
                return made
        raise ComposeError(node, f"invalid interpolation in {text!r}")

    return Filled(until_brace(0, True))


def variables(text: str) -> dict[str, str | None]:
    """Parse `.env` or an `env_file`: blanks around `=`, quotes around a value and a remark are dropped.

    Raises InvalidArgument.
    """
    values: dict[str, str | None] = {}
    for line in map(str.strip, text.splitlines()):
        if not line or line.startswith("#"):
            continue
        name, equals, value = map(str.strip, line.removeprefix("export ").partition("="))
        if not _NAME.fullmatch(name):
            raise InvalidArgument(f"{name!r} is no variable's name")
        quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
        values[name] = None if not equals else value[1:-1] if quoted else value.partition(" #")[0].rstrip()
    return values
