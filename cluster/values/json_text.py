"""Parses JSON that users write; an error names the line and the likely mistake."""

import json
import re
from typing import Any

from cluster.errors import InvalidArgument
from cluster.values import text_file

_REMARK = re.compile(r"\s*(//|/\*|#)")


def parse(text: str, name: str) -> Any:
    """Parse the JSON text of a file called `name`. Raises InvalidArgument."""
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        raise InvalidArgument(f"{name}:{error.lineno}: {_explained(error)}") from error
    except RecursionError:
        raise InvalidArgument(f"{name}: the values are nested too deeply") from None


def _explained(error: json.JSONDecodeError) -> str:
    """What is wrong with the JSON; people write remarks and commas too many."""
    rest = error.doc[error.pos :]
    before = error.doc[: error.pos].rstrip()
    if _REMARK.match(rest):
        return "JSON has no remarks: take this one out"
    at_comma = error.msg.startswith("Illegal trailing comma")  # Python 3.13 and newer stand before it
    if at_comma or (before.endswith(",") and rest.lstrip()[:1] in ("}", "]")):
        return "found a comma after the last entry: take it out"
    character = rest.lstrip()[:1]
    what = f"found {character!r}" if character else "the file ends too early"
    message = f"this is no JSON: {what}, {error.msg[0].lower()}{error.msg[1:]} (column {error.colno})"
    return message + text_file.hint(error.doc, error.lineno)
