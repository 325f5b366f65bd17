"""Flags and Compose keys take a value that has one meaning, and store what every release reads."""

import pytest

from cluster.errors import InvalidArgument
from cluster.extensions.registry import OPTIONS
from shoal.compose.sections import extensions
from shoal.compose.syntax.node import Node
from tests.unit.extensions.answers import labels_of_flags

SCALED = "--scale max=3 --scale cpu=50% --scale"
CRON = "--mode replicated-job --schedule @daily"


@pytest.mark.parametrize(
    ("flags", "label", "written", "stored"),
    [
        ("--failover-after ", "shoal.failover.after", "5min", "5m"),
        ("--failover-after ", "shoal.failover.after", "1 hour 30 minutes", "1h30m"),
        (f"{SCALED} down-after=", "shoal.scale.down-after", "5 m", "5m"),
        ("--scale max=3 --scale cpu=", "shoal.scale.cpu", '"70%"', "70%"),
        ("--move ", "shoal.move", "Live", "live"),
        (f"{CRON} --schedule-overlap ", "shoal.schedule.overlap", "Stop", "stop"),
        (f"{CRON} --timezone ", "shoal.schedule.timezone", "europe/berlin", "Europe/Berlin"),
    ],
)
def test_a_clear_value_is_respelled(flags: str, label: str, written: str, stored: str) -> None:
    *words, last = flags.split(" ")
    assert labels_of_flags([*words, last + written])[label] == stored
    option = OPTIONS[label]
    key = Node({option.compose_key: Node(written, "compose.yml", 2, "")}, "compose.yml", 1, "")
    assert list(extensions.read(key).values()) == [stored]
    with pytest.raises(InvalidArgument, match=f"did you mean {stored}[?]$"):
        option.parse(written)


@pytest.mark.parametrize("text", ["5", "5M", "5 months", "5 m later", "''", "five minutes"])
def test_an_unclear_value_is_not_guessed(text: str) -> None:
    assert OPTIONS["shoal.failover.after"].spelled(text) == text


def test_a_valid_value_keeps_its_case() -> None:
    assert OPTIONS["shoal.http.tls"].spelled("ACME") == "ACME", "a secret may have this name"
