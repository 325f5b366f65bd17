"""Detects, from a field's text alone, that a variable was unset when a client read the Compose file.

A *gap* is the text that appears when the variable is unset: the literal text before the variable, its default
if it has one, and the literal text after it. For `db://app:${PASSWORD}@db`, the gap is like `app:@db`. If a
new spec contains a gap that the old spec did not, the variable was probably unset.
"""

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from itertools import islice

from cluster.inputs.specs import container_of, environment_of
from cluster.objects.stacks.inputs import ENVIRONMENT, Gap
from cluster.spec import ServiceSpec
from cluster.values.stack_label import IMAGE, STACK

EDGE = " \x02 "
"""A marker put before and after a field's text, so that a variable at either end has text on both sides."""
TEXT_KEYS = (
    *(ENVIRONMENT, "labels.", "deploy.labels.", "command", "entrypoint", "healthcheck.test"),
    *("image", "user", "hostname", "deploy.replicas", "ports", "volumes"),
)
"""The prefixes of the Compose keys that are compared as text, which are those that `texts_of` returns."""
_PIECE = re.compile(r"\w+|\S")
_WHOLE_VALUE = re.compile(r"/?\w(\S*\w)?")
"""Matches text that looks like a variable's complete value.

Literal text that was added next to an unset variable begins or ends with a separator, as `plain:` does.
"""
_MAX_PLACES = 20


def plain(text: str) -> str:
    """Return a text without quotes and backslashes, and with each run of whitespace as one space.

    A command written as one string then equals its list of arguments joined with spaces.
    """
    return re.sub(r"\s+", " ", re.sub(r"""["'\\]""", "", text))


def texts_of(spec: ServiceSpec) -> dict[str, str]:
    """Return {Compose key: text} for a spec's text fields, written as in a Compose file.

    Each text is normalised by `plain` and enclosed in `EDGE` markers. It is then ready to be searched for the
    traces of unset variables, such as `app:@db` for `app:${PASSWORD}@db`.
    """
    container, labels = container_of(spec), spec.labels or {}
    ports = (spec.endpoint_spec.ports if spec.endpoint_spec else None) or ()
    prefix, tagged = f"{labels.get(STACK)}_", container.image.partition("@")[0]
    texts = {
        "image": labels[IMAGE] if tagged == f"{labels.get(IMAGE)}:latest" else tagged,
        "command": " ".join(container.args or ()),
        "entrypoint": " ".join(container.command or ()),
        "healthcheck.test": " ".join((container.healthcheck.test or ())[1:]) if container.healthcheck else "",
        "user": container.user,
        "hostname": container.hostname,
        "deploy.replicas": str(spec.mode.replicated and spec.mode.replicated.replicas),
        "ports": _pairs((each.published_port or "", each.target_port) for each in ports),
        "volumes": _pairs((each.source.removeprefix(prefix), each.target) for each in container.mounts or ()),
        **{ENVIRONMENT + name: entry.partition("=")[2] for name, entry in environment_of(spec).items()},
        **{f"labels.{name}": value for name, value in (container.labels or {}).items()},
        **{f"deploy.labels.{name}": value for name, value in labels.items()},
    }
    return {key: plain(EDGE + text + EDGE) for key, text in texts.items()}


def _pairs(pairs: Iterable[tuple[object, object]]) -> str:
    """Join the (source, target) pairs of ports or mounts into one text, with each pair written in two forms.

    The forms are `source:target`, as in Compose's short syntax, and `source` alone, as in the long syntax. So
    an unset variable is detected with either syntax.
    """
    return EDGE.join(f"{source}:{target}{EDGE}{source}" for source, target in pairs)


def new_gaps(gaps: Iterable[Gap], old: str, new: str) -> list[Gap]:
    """Return the gaps that occur more often in the `new` text than in the `old`.

    A gap is the text that results if a variable is unset, such as `app:@db` for `app:${PASSWORD}@db`. So a
    new occurrence suggests that the variable is now unset.
    """
    return [gap for gap in gaps if new.count(gap.text) > old.count(gap.text)]


def shrinks_unexplained(gaps: Iterable[Gap], old: str, new: str) -> bool:
    """Return whether `new` is `old` with parts deleted, and `gaps` cannot locate the variable in `old`.

    A gap locates a variable by the literal text before and after it. If no gap's text is found in `old`, the
    gaps were recorded for another version of the field. Any deleted part may then be the variable's value.
    """
    if old == new or any(gap.after in old.partition(gap.before)[2] for gap in gaps):
        return False
    remaining = iter(_PIECE.findall(old))
    return all(piece in remaining for piece in _PIECE.findall(new))


def differs_only_at(gaps: Iterable[Gap], old: str, new: str) -> bool:
    """Return whether `new` differs from `old` only in that the variables located by `gaps` are unset.

    For `app:${TAG}`, the old text `app:1.2` and the new text `app:` give True.
    """
    places = (f"(?<={re.escape(g.before)}){re.escape(g.default)}(?={re.escape(g.after)})" for g in gaps)
    literals = (re.sub(r"[*?[]", r"[\g<0>]", each) for each in re.split("|".join(places), new))
    return fnmatchcase(old, "*".join(literals))


def shows_value(gaps: Sequence[Gap], old: str, new: str) -> bool:
    """Return whether a field's `new` text shows that a variable is still set.

    The text must contain the value that the variable had in `old`, or a new value at the variable's position.
    `gaps` give that position, by the literal text before and after the variable.
    """
    former = _values_in_gaps(gaps, old)
    # A gap's surrounding text may occur several times. A match that contains another match is too wide.
    spaced = set(map(_spaced, former))
    values = [value for value in spaced if not any(other in value for other in spaced - {value})]
    if values and all(value in _spaced(new) for value in values):
        return True
    return any(map(_WHOLE_VALUE.fullmatch, _values_in_gaps(gaps, new) - former))


def _spaced(text: str) -> str:
    """Return the text with spaces around each word and symbol, so that `in` matches only whole words."""
    return f" {' '.join(_PIECE.findall(text))} "


def _values_in_gaps(gaps: Iterable[Gap], text: str) -> set[str]:
    """Return the values that a variable has in `text`, except empty values and the variable's default.

    Each gap locates the variable by the literal text before and after it.
    """
    found: set[str] = set()
    for gap in gaps:
        for before in islice(re.finditer(re.escape(gap.before), text), _MAX_PLACES):
            value, after, _ = text[before.end() :].partition(gap.after or EDGE)
            if after:
                found |= {value.strip()} - {"", gap.default}
    return found
