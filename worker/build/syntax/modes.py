"""Parses `--chmod`: octal, or symbolic as in chmod(1), "SYMBOLIC MODES"."""

import re
from collections.abc import Callable

from cluster.errors import InvalidArgument

Mode = Callable[[int, bool], int]
"""A Mode maps a file's permissions, and whether it is a directory, to its new permissions."""

_CLAUSE = re.compile(r"([ugoa]*)((?:[-+=](?:[rwxXst]*|[ugo]))+)")
_ACTION = re.compile(r"([-+=])([rwxXst]*(?![ugo])|[ugo])")
_SHIFTS = {"u": 6, "g": 3, "o": 0}
_BITS = {"r": 4, "w": 2, "x": 1}
_SET_ID = {"u": 0o4000, "g": 0o2000, "o": 0}
_STICKY = 0o1000


def parse(text: str) -> Mode:
    """Parse a value of `--chmod`. Raises InvalidArgument."""
    if text.isdecimal():
        if not re.fullmatch("[0-7]{1,5}", text) or int(text, 8) > 0o7777:
            raise InvalidArgument(
                f"invalid chmod parameter: '{text}'. it should be octal string and between 0 and 07777"
            )
        return lambda _, __: int(text, 8)
    clauses = [_CLAUSE.fullmatch(clause) for clause in text.split(",")]
    if not all(clauses):
        raise InvalidArgument(
            f"invalid chmod parameter: '{text}'. write it as chmod takes it: 755, +x, u=rwX"
        )
    actions = [
        (clause[1], operator, what)
        for clause in clauses
        if clause is not None
        for operator, what in _ACTION.findall(clause[2])
    ]

    def change(mode: int, folder: bool) -> int:
        for who, operator, what in actions:
            mode = _changed(mode, folder, who.replace("a", "ugo") or "ugo", operator, what)
        return mode

    return change


def of_folders(text: str) -> int:
    """Return the mode of the parent directories that a copy creates; only an octal value applies."""
    return int(text, 8) & 0o777 if text.isdecimal() else 0o755


def _changed(mode: int, folder: bool, who: str, operator: str, what: str) -> int:
    executable = folder or bool(mode & 0o111)
    wanted = affected = 0
    for one in dict.fromkeys(who):
        shift = _SHIFTS[one]
        if what in _SHIFTS:
            bits = mode >> _SHIFTS[what] & 7
        else:
            bits = sum(_BITS[each] for each in set(what) & _BITS.keys())
            bits |= 1 if "X" in what and executable else 0
        wanted |= bits << shift
        affected |= 7 << shift
        if "s" in what:
            wanted |= _SET_ID[one]
        if what not in _SHIFTS:
            affected |= _SET_ID[one]
    if "t" in what:
        wanted |= _STICKY
        affected |= _STICKY
    match operator:
        case "+":
            return mode | wanted
        case "-":
            return mode & ~wanted
    return mode & ~affected | wanted
