"""Validates container names."""

import re

from cluster.errors import InvalidArgument

NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")


def check_name(name: str) -> str:
    """Return the name without a leading slash. Raises InvalidArgument for an invalid name."""
    bare = name.removeprefix("/")
    if not NAME.fullmatch(bare):
        raise InvalidArgument(f"Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")
    return bare
