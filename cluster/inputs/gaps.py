"""An unset variable leaves a gap: the literal text around its use, with only its default between."""

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from itertools import islice

from cluster.inputs.specs import container_of, environment_of
from cluster.objects.stacks.inputs import ENVIRONMENT, Gap
from cluster.spec import ServiceSpec
from cluster.values.stack_label import IMAGE, STACK

EDGE = " \x02 "
"""This stands before and after a field's text, so that a use at either end has a neighbour too."""
TEXT_KEYS = (
    *(ENVIRONMENT, "labels.", "deploy.labels.", "command", "entrypoint", "healthcheck.test"),
    *("image", "user", "hostname", "deploy.replicas", "ports", "volumes"),
)
"""The keys of `texts_of` begin with these."""
_PIECE = re.compile(r"\w+|\S")
_WHOLE_VALUE = re.compile(r"/?\w(\S*\w)?")
"""Text that was added beside an unset variable ends or begins with a separator, as in `plain:`."""
_MAX_PLACES = 20


def plain(text: str) -> str:
    """Return a text in a form that is the same before and after it is split into a command's words."""
    return re.sub(r"\s+", " ", re.sub(r"""["'\\]""", "", text))


def texts_of(spec: ServiceSpec) -> dict[str, str]:
    """Return a spec's fields as a Compose file writes them, by that file's keys."""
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
    """Return each pair in the short syntax, and its source alone as in the long syntax."""
    return EDGE.join(f"{source}:{target}{EDGE}{source}" for source, target in pairs)


def opened(gaps: Iterable[Gap], old: str, new: str) -> list[Gap]:
    """Return the gaps that occur more often in the new text than in the old: their variables are unset."""
    return [gap for gap in gaps if new.count(gap.text) > old.count(gap.text)]


def shrinks_unexplained(gaps: Iterable[Gap], old: str, new: str) -> bool:
    """Return whether a change only deletes from a text that was edited since its gaps were recorded.

    The variable's place in such a text is unknown, so whatever is deleted may be its value.
    """
    if old == new or any(gap.after in old.partition(gap.before)[2] for gap in gaps):
        return False
    remaining = iter(_PIECE.findall(old))
    return all(piece in remaining for piece in _PIECE.findall(new))


def differs_only_at(gaps: Iterable[Gap], old: str, new: str) -> bool:
    """Return whether filling these gaps can make the old text of the new one."""
    places = (f"(?<={re.escape(g.before)}){re.escape(g.default)}(?={re.escape(g.after)})" for g in gaps)
    literals = (re.sub(r"[*?[]", r"[\g<0>]", each) for each in re.split("|".join(places), new))
    return fnmatchcase(old, "*".join(literals))


def shows_value(gaps: Sequence[Gap], old: str, new: str) -> bool:
    """Return whether a changed text still has a variable's former value, or a new one in its place."""
    former = _fillings(gaps, old)
    # A neighbour may occur several times, so a filling around another one has the file's own text too.
    spaced = set(map(_spaced, former))
    values = [value for value in spaced if not any(other in value for other in spaced - {value})]
    if values and all(value in _spaced(new) for value in values):
        return True
    return any(map(_WHOLE_VALUE.fullmatch, _fillings(gaps, new) - former))


def _spaced(text: str) -> str:
    """Return a form in which one text contains another only as whole words."""
    return f" {' '.join(_PIECE.findall(text))} "


def _fillings(gaps: Iterable[Gap], text: str) -> set[str]:
    """Return what a text has between the neighbours of these gaps, other than their defaults."""
    found: set[str] = set()
    for gap in gaps:
        for before in islice(re.finditer(re.escape(gap.before), text), _MAX_PLACES):
            value, after, _ = text[before.end() :].partition(gap.after or EDGE)
            if after:
                found |= {value.strip()} - {"", gap.default}
    return found
