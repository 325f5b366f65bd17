"""`shoal user` keeps stacks, and sets and shows expiry."""

import time
from typing import Any

import pytest

from cluster.seams import SECOND
from cluster.values.timestamps import rfc3339
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

HOUR = 3600 * SECOND
ED = {"Name": "ed", "Role": "deployer", "Stacks": ["a"], "Token": True}


@pytest.mark.parametrize(
    ("flags", "sent"),
    [
        (("--role", "viewer"), {"Role": "viewer"}),
        (("--role", "none"), {"Role": "none"}),
        (("--role", "admin"), {"Role": "admin"}),
        (("--stack", "b"), {"Role": "deployer", "Stacks": ["b"], "Patterns": True}),
        (("--all-stacks",), {"Role": "deployer", "Stacks": [], "Patterns": True}),
    ],
)
def test_update_names_stacks_only_to_change_them(
    engine: FakeEngine, run: Run, flags: tuple[str, ...], sent: Any
) -> None:
    engine.on("GET", "/shoal/users", [ED])
    engine.on("POST", "/shoal/users/ed/update", {})
    assert run("user", "update", "ed", *flags).status == 0
    assert engine.asked("POST", "/shoal/users/ed/update")[0].body == sent


@pytest.mark.parametrize(
    ("word", "path"), [("create", "/shoal/users/create"), ("token", "/shoal/users/ed/token")]
)
def test_a_token_expires_as_asked(engine: FakeEngine, run: Run, word: str, path: str) -> None:
    engine.on("POST", path, {"Name": "ed", "Token": "shoal-1", "ExpiresAt": "2030-01-01T00:00:00Z"})
    assert run("user", word, "ed", "--expires", "2h").out == "shoal-1\n"
    assert engine.asked("POST", path)[0].body["ExpiresIn"] == 2 * HOUR


def test_the_list_shows_expiry_and_last_use(engine: FakeEngine, run: Run) -> None:
    now = time.time_ns()
    used = {"ExpiresAt": rfc3339(now + 5 * HOUR), "LastUsedAt": rfc3339(now - 3 * HOUR)}
    engine.on("GET", "/shoal/users", [ED | used, ED | {"ExpiresAt": rfc3339(now - HOUR)}, ED])
    lines = [" ".join(line.split()) for line in run("user", "ls").out.splitlines()]
    assert lines == [
        "NAME ROLE STACKS TOKEN EXPIRES LAST USED ALLOW",
        "ed deployer a yes in 5 hours 3 hours ago",
        "ed deployer a yes expired",
        "ed deployer a yes never",
    ]
