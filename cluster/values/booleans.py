"""Parses the booleans that users write in flags, options, files and filters."""

from cluster.errors import InvalidArgument

TRUE = ("1", "t", "T", "TRUE", "true", "True")
FALSE = ("0", "f", "F", "FALSE", "false", "False")


_YES = frozenset((*map(str.lower, TRUE), "y", "yes", "on"))
_NO = frozenset((*map(str.lower, FALSE), "n", "no", "off"))


def truth(text: str) -> bool:
    """Parse a boolean as Go's strconv.ParseBool does. Raises InvalidArgument for any other text."""
    if text not in TRUE and text not in FALSE:
        raise InvalidArgument(f"{text!r} is neither true nor false")
    return text in TRUE


def yes_or_no(text: str) -> bool | None:
    """Parse a boolean in any case, also YAML 1.1's `yes`, `on` and so on. Return None for other text."""
    word = text.lower()
    return word in _YES if word in _YES | _NO else None
