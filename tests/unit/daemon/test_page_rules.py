"""The web page offers what a role may do, finds what an address names, and puts missing backups first."""

import json
import shutil
import subprocess
from importlib import resources
from typing import Any

import pytest

pytestmark = pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")


def results(function: str, *calls: list[Any]) -> Any:
    source = resources.files("shoal.page").joinpath("rules.js").read_text(encoding="utf-8")
    script = f"{source}console.log(JSON.stringify({json.dumps(calls)}.map((each) => {function}(...each))));"
    ran = subprocess.run(
        ["node", "--input-type=module"], input=script.encode(), capture_output=True, check=True
    )
    return json.loads(ran.stdout)


def test_abilities_follow_role_stacks_and_rights() -> None:
    callers = [("viewer", [], []), ("viewer", ["a"], ["exec"]), ("operator", ["a"], []), ("operator", [], [])]
    calls = ([{"Role": role, "Stacks": stacks, "Rights": rights}] for role, stacks, rights in callers)
    assert results("abilities", *calls) == [
        ["diagnose"],
        ["exec"],
        ["deploy"],
        ["deploy", "operate", "diagnose"],
    ]


def test_an_address_has_an_id_a_name_or_a_short_id() -> None:
    row = {"ID": "db" + "x" * 23, "Name": "web"}
    calls = ([[row], which] for which in (row["ID"], "web", row["ID"][:12], "db"))
    assert results("named", *calls) == [row, row, row, None]


def test_volumes_without_a_backup_come_first() -> None:
    wanted = [{}, {"LeftOut": "why"}, *({"LastBackup": f"2026-01-0{day}T00:00:00Z"} for day in (1, 2))]
    assert results("byNeed", [wanted[::-1]]) == [wanted]
