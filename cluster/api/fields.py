"""Check a request's query and JSON body against support tables (`cluster.api.support`).

As in Go, field names match in any case, and a zero value is the same as a missing field.
"""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from cluster.api.support import (
    HONOURED,
    REFUSE_UNKNOWN,
    WARN_UNKNOWN,
    Support,
    Table,
    honoured,
    judge,
    warned,
)
from cluster.api.versions import Version, written

_PROTECTIVE = re.compile(
    "secur|seccomp|apparmor|selinux|landlock|nonewpriv|readonly|maskedpath|capdrop|capabilit|userns|encrypt"
)
"""An unknown field with such a name is a protection that is misplaced, misspelt or newer than Shoal."""
_ZERO_TEXTS = frozenset(("", "0", "false", "False", "null", "[]", "{}"))


class Fields:
    """Fields are the support table of one kind of JSON object, and of the objects in it.

    Args:
        what: the object's name in the manual.
        names: the honoured fields that hold no objects, with spaces between them.
        nested: the honoured fields that hold an object or a list of objects.
        keyed: the honoured fields that map free names to an object or a list of objects.
        other: the fields that are not honoured.
        usual: for those of `other`, the values that clients send unasked, beside zero.
        since: the API version before which a field is dropped, as by dockerd.
        until: the API version from which a field is dropped.
        validated: the refused fields that the handler refuses, in its own words.
    """

    def __init__(
        self,
        what: str,
        names: str,
        *,
        nested: Mapping[str, "Fields"] = {},
        keyed: Mapping[str, "Fields"] = {},
        other: Mapping[str, Support] = {},
        usual: Mapping[str, tuple[object, ...]] = {},
        since: Mapping[str, Version] = {},
        until: Mapping[str, Version] = {},
        validated: tuple[str, ...] = (),
        unknown: Support = WARN_UNKNOWN,
    ) -> None:
        self.inner = {**nested, **keyed}
        self.keyed = frozenset(keyed)
        self.table = Table(what, {**honoured(names), **dict.fromkeys(self.inner, HONOURED), **other}, unknown)
        self._usual, self._since, self._until, self._validated = usual, since, until, validated
        self._plain = frozenset(names.split()) - since.keys() - until.keys()
        self._spelled = {name.lower(): name for name in self.table.entries}

    def name_of(self, given: str) -> str:
        """Return the table's spelling of a field's name, or "" if it is not listed."""
        return self._spelled.get(given.lower(), "")

    def check(self, value: Any, version: Version | None, path: str = "") -> list[str]:
        """Return the warnings for an object or a list of objects. Raises InvalidArgument."""
        warnings: list[str] = []
        for each in value if isinstance(value, list) else (value,):
            for given, item in each.items() if isinstance(each, dict) else ():
                if item and given not in self._plain:
                    warnings += self._check_field(given, item, version, path)
        return warnings

    def _check_field(self, given: str, value: Any, version: Version | None, path: str) -> list[str]:
        name = self.name_of(given)
        support = self._support(name, version) if name else self._unknown(given)
        if support is HONOURED:
            if (inner := self.inner.get(name)) is None:
                return []
            values = value.values() if name in self.keyed and isinstance(value, dict) else (value,)
            return [text for each in values for text in inner.check(each, version, f"{path}{name}.")]
        if name in self._validated or value in self._usual.get(name, ()) or _is_zero(value):
            return []
        return [text] if (text := judge("field", path + given, support)) else []

    def _support(self, name: str, version: Version | None) -> Support:
        if version and name in self._since and version < self._since[name]:
            return warned(f"it needs API version {written(self._since[name])} or later")
        if version and name in self._until and version >= self._until[name]:
            return warned(f"API version {written(self._until[name])} removed it")
        return self.table.entries[name]

    def _unknown(self, given: str) -> Support:
        return REFUSE_UNKNOWN if _PROTECTIVE.search(re.sub("[-_]", "", given.lower())) else self.table.unknown


def _is_zero(value: Any) -> bool:
    left = [value]
    while left:
        each = left.pop()
        if isinstance(each, dict | list):
            left += each.values() if isinstance(each, dict) else each
        elif each:
            return False
    return True


class Operation(NamedTuple):
    """An operation of the Engine API has these query parameters and body fields.

    `warnings` is the field of its answer that holds warnings, if there is one.
    """

    query: Table
    body: Fields | None = None
    warnings: str = ""
    honoured_before: Mapping[str, Version] = {}
    """Clients of earlier API versions than these have the parameters carried out."""

    def check(self, query: Mapping[str, str], body: Any, version: Version | None) -> list[str]:
        """Return the warnings for a request with this decoded JSON body. Raises InvalidArgument.

        dockerode sends all its options in both the query and the body; each counts where it belongs.
        A request without a `version` has the fields of all versions.
        """
        fields = body if isinstance(body, dict) else {}
        known = self.query.entries
        warnings = self.query.check(
            name
            for name, text in query.items()
            if text not in _ZERO_TEXTS
            and (name in known or name not in fields)
            and not (version and version < self.honoured_before.get(name, version))
        )
        if self.body is not None:
            own = {
                name: value
                for name, value in fields.items()
                if value and not (name in known and name in query and not self.body.name_of(name))
            }
            warnings += self.body.check(own, version)
        return list(dict.fromkeys(warnings))
