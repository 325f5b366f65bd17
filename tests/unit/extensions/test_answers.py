"""Labels, flags and Compose keys mean what they meant when `answers.json.gz` was recorded."""

import re
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from tests.unit.extensions.answers import ASK, of_labels, recorded


def refusal(value: Any) -> str:
    return str(value.get("refused", "")) if isinstance(value, dict) else ""


def left_alone(case: list[Any], message: str) -> bool:
    """Return whether the stored spec was bad already, and the update keeps a label that was refused."""
    stored, before, labels, _ = case
    kept = stored.items() & labels.items()
    named = [key for key, value in kept if key in message or repr(value.strip()) in message]
    return bool(named and refusal(of_labels(stored, before)["verdict"]))


NEW_HOSTS = re.compile(r"'a_b' is no host name|acme gives no certificate for \*")


def new_host(case: list[Any], old: Any, new: Any) -> bool:
    """Return whether a host name was refused for its `_`, or as a wildcard with ACME, and is taken now."""
    return bool(NEW_HOSTS.search(refusal(old))) and not refusal(new)


def dead_path(case: list[Any], old: Any, new: Any) -> bool:
    """Return whether a path with `*` was taken, and is refused now."""
    return "/api/*" in str(case) and not refusal(old) and "* is no wildcard in a path" in refusal(new)


RESPELLED = {"5min": "5m", "5 m": "5m", '"70%"': "70%", "Live": "live", "europe/berlin": "Europe/Berlin"}
Difference = Callable[[list[Any], Any, Any], bool]
DIFFERENCES: dict[tuple[str, ...], tuple[str, int, Difference]] = {
    ("labels", "container"): (
        "reading never raises: a bad option counts as not set, and the others count",
        85,
        lambda case, old, new: bool(refusal(old)) and new == of_labels(*case).get("stored container"),
    ),
    ("labels", "readiness"): (
        "reading never raises: a bad check is off, and an unknown key has no effect",
        181,
        lambda case, old, new: bool(refusal(old)) and (new is None or "is unknown" in refusal(old)),
    ),
    ("labels", "depends on"): (
        "a value that is refused, here for naming a service twice, counts as off",
        4,
        lambda case, old, new: case[0]["shoal.depends-on"] == "db,db" and new is None,
    ),
    ("labels", "carried"): (
        "a task with many labels lost its network policy, so that an older node could be given it",
        97,
        lambda case, old, new: new == sorted([*(old or ()), "shoal.allow"]),
    ),
    ("labels", "needs"): (
        "a label that Shoal does not know takes no admin",
        290,
        lambda case, old, new: (new or []) == [each for each in old if "Shoal does not know" not in each],
    ),
    ("flags", "verdict"): (
        "a flag takes a value that has one meaning, and stores it as every release reads it",
        27,
        lambda case, old, new: bool(refusal(old)) and RESPELLED.get(case[0][-1]) in new.values(),
    ),
    ("update", "verdict"): (
        "an update is not refused for a bad label that it leaves alone",
        68,
        lambda case, old, new: new is None and left_alone(case, refusal(old)),
    ),
    ("labels", "route"): (
        "host names with `_` and wildcards with ACME are routed",
        6,
        lambda case, old, new: (
            old is None and (new[0] == ["a_b"] or ("*.b.org" in new[0] and new[4] == "acme"))
        ),
    ),
    ("labels", "verdict", "host"): ("host names with `_` and wildcards with ACME are taken", 5, new_host),
    ("flags", "verdict", "host"): ("host names with `_` are taken", 2, new_host),
    ("labels", "verdict", "path"): ("a path that can never match is refused", 20, dead_path),
    ("flags", "verdict", "path"): ("a path that can never match is refused", 2, dead_path),
    ("update", "verdict", "path"): ("so is an update that brings such a path into effect", 1, dead_path),
}
"""Answers may differ in these ways, by kind of case, answer's name and subject: why, how often, and how."""


@pytest.mark.parametrize("kind", ASK)
def test_the_answers_are_the_recorded_ones(kind: str) -> None:
    seen: Counter[tuple[str, ...]] = Counter()
    for case, answer in recorded()[kind]:
        now = ASK[kind](*case)
        for name in answer.keys() | now.keys():
            old, new = answer.get(name), now.get(name)
            if refusal(old) and refusal(new):
                # Of several faults another may come first. click names the flag beside the message.
                assert kind == "flags" or re.search(r"shoal[. -]", refusal(new)) or old == new, case
            elif old != new:
                ways = [key for key in DIFFERENCES if key[:2] == (kind, name)]
                found = [key for key in ways if DIFFERENCES[key][2](case, old, new)]
                assert len(found) == 1, (case, name, old, new)
                seen[found[0]] += 1
    assert seen == {key: count for key, (_, count, _) in DIFFERENCES.items() if key[0] == kind}


def test_a_refusal_still_names_the_label_and_the_bad_value() -> None:
    for (labels, shape), answer in recorded()["labels"]:
        old = refusal(answer["verdict"])
        if len(labels) == 1 and old and "goes with" not in old and not NEW_HOSTS.search(old):
            ((key, value),) = labels.items()
            new = refusal(of_labels(labels, shape)["verdict"])
            assert key in new or key not in old, (old, new)
            assert (
                value.strip() in new
                or repr(value.strip()) not in old
                or len(value) > 80
                or not value.isprintable()
            ), (old, new)
