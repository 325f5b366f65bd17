"""Budgets of counts: what an operation may cost in Raft entries, syncs or processes."""

import tomllib
from pathlib import Path

FILE = Path(__file__).parents[1] / "budgets.toml"
SLACK = 0.25
"""How far a count may fall below its budget before the budget must follow it."""


def check(name: str, count: int, *, exact: bool = True) -> None:
    """Fail if the count is over its budget, or so far below it that costs could creep back unseen.

    `name` is the budget's table and key, as in `service_create.syncs`. A count that is not `exact`
    can be lower on a busy machine, which does more in one batch.
    """
    table, key = name.split(".")
    budget = tomllib.loads(FILE.read_text())[table][key]
    assert count <= budget, (
        f"{name} is {count}, over its budget of {budget}. Make it cheaper, or raise the budget in "
        f"tests/{FILE.name} and give the reason in the commit."
    )
    assert not exact or count >= int(budget * (1 - SLACK)), (
        f"{name} is {count}, far below its budget of {budget}. Lower the budget in tests/{FILE.name}."
    )
