"""A volume that was not saved at one moment is reported, and displaces no consistent copy."""

from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.objects import Node, NodeDescription
from cluster.objects.backup import BACKUP
from cluster.objects.data_claim import DataMark
from cluster.objects.node import Rewind
from manager.backup.schedule import next_time
from manager.store import Transaction, View
from shoal.backup.restoring.source import Source
from tests.unit.backup.machines import Volumes, World
from tests.unit.backup.runs import HOUR, MINUTE

WHY = "it changes too fast. Convert it"


@pytest.mark.parametrize(
    ("flaw", "kind", "field"),
    [
        ("inconsistent", "backup-inconsistent", "Inconsistent"),
        ("near_limit", "backup-near-limit", "NearLimit"),
    ],
)
async def test_a_flaw_is_a_problem_until_a_backup_is_without_it(world: World, flaw, kind, field) -> None:
    host = await world.boot("host")
    await host.back_up("flawed", Volumes(**{flaw: WHY}))
    assert host.problems.keys() == {kind}
    assert WHY in host.problems[kind]
    assert (await host.api.ok("GET", "/shoal/backup"))["Volumes"][0][field] == WHY
    assert next_time(host.backups, BACKUP) > world.time + HOUR
    await host.back_up("failed", Volumes(breaks="db"))
    assert host.problems.keys() == {kind, "backup-failed"}
    await host.back_up("good")
    assert host.problems == {}


async def test_the_newest_consistent_copy_stays_and_the_plan_names_it(world: World) -> None:
    host = await world.boot("host")
    await host.back_up("older", Volumes(("other", "db"), inconsistent=WHY))
    await host.back_up("good", Volumes(("other", "db"), inconsistent=WHY))
    for id in "abc":
        await host.back_up(id, Volumes(inconsistent=WHY))
    restore, warnings, _ = await host.plan()
    assert (restore.backup, world.repository.backups) == ("c", {"good", "b", "c"})
    assert "--backup good" in warnings
    assert (await host.plan("good"))[1] == ""
    for id in "de":
        await host.back_up(id, Volumes(breaks="db"))
    assert world.repository.backups == {"good", "b", "c", "d", "e"}
    assert "--backup good" in (await host.plan())[1]
    await host.back_up("next")
    assert "good" not in world.repository.backups


async def test_inconsistent_backups_displace_no_consistent_ones(world: World) -> None:
    host = await world.boot("host")
    for id, why in zip("abcdef", ("", "", "", WHY, WHY, WHY), strict=True):
        await host.back_up(id, Volumes(inconsistent=why))
    assert world.repository.backups == set("bcef")


async def test_a_restore_point_tells_the_deployment_and_has_not_failed(world: World) -> None:
    host = await world.boot("host")
    await host.back_up("point", Volumes(inconsistent=WHY), stack="db")
    (point,) = host.backups.restore_points
    assert (point.error, len(point.left_out)) == ("", 1)
    assert WHY in point.left_out[0]


async def test_the_plan_names_the_backup_from_before_a_workers_rollback(world: World, monkeypatch) -> None:
    host = await world.boot("host")
    await host.back_up("friday")
    has = NodeDescription(hostname="n", data_marks={"db": DataMark(generation=7)})
    worker = Node(id="n", description=has, rewind=Rewind(noticed_at=world.time + MINUTE, copies={"db": 7}))
    await host.back_up("rewound")
    for node, named in ((worker, True), (replace(worker, rewind=None), False)):
        tx = Transaction(View.empty())
        tx.create(node)
        state = tx.commit(1, 0)[0]
        monkeypatch.setattr("shoal.backup.restoring.source.Source.state", AsyncMock(return_value=state))
        assert ("--backup friday" in (await host.plan())[1]) == named


@pytest.mark.parametrize(
    ("earlier", "since", "expected"),
    [(("db",), 30 * MINUTE, "friday"), (("db",), 2 * HOUR, "point"), (("blog",), 30 * MINUTE, "point")],
)
async def test_a_restore_passes_over_rewound_data_while_that_is_a_problem(
    world: World, monkeypatch, earlier: tuple[str, ...], since: int, expected: str
) -> None:
    host = await world.boot("host")
    await host.back_up("friday", Volumes(earlier))
    noticed = world.time + MINUTE
    has = NodeDescription(hostname="n", data_marks={"db": DataMark(generation=7)})
    tx = Transaction(View.empty())
    tx.create(Node(id="n", description=has, rewind=Rewind(noticed_at=noticed, copies={"db": 7})))
    monkeypatch.setattr(Source, "state", AsyncMock(return_value=tx.commit(1, 0)[0]))
    monkeypatch.setattr("time.time_ns", lambda: noticed + since)
    await host.back_up("rewound", Volumes(("db", "other")), wait=10 * MINUTE)
    await host.back_up("point", stack="db", wait=MINUTE)
    restore, warnings, _ = await host.plan()
    assert restore.backup == expected
    assert ("--backup point" in warnings) == (expected == "friday")
    assert (await host.plan("rewound"))[0].backup == "rewound"
    assert (await host.plan(volume="other"))[0].backup == "rewound"
