"""A machine with stale data neither writes the newest backup nor expires those of others."""

import re
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.objects import Node, NodeDescription
from cluster.objects.ancestry import KEPT_RUNS, Ancestry
from cluster.states import Role
from manager.backup.manifest import Layers
from shoal.backup.layers import EarlierParts
from shoal.backup.manifest import TAG, find_manifest
from shoal.backup.restoring.source import Source
from tests.unit.backup.machines import Machine, Repository, Volumes, World
from tests.unit.backup.runs import DAY

STALE, RIVAL = "data-stale", "backup-rival"


async def rolled_back(world: World, volumes=("db",)) -> Machine:
    host = await world.boot("host")
    await host.back_up("sunday", Volumes(volumes))
    snapshot = host.state
    await host.back_up("friday", Volumes(volumes))
    return await world.boot("host", snapshot)


async def restored_elsewhere(world: World, *, paused: bool = False) -> tuple[Machine, Machine]:
    old = await world.boot("old")
    await old.back_up("shared")
    return old, await world.restore("new", old.state, paused=paused)


async def accept(machine: Machine) -> None:
    machine.world.time += 1
    accepted = await machine.api.ok("POST", "/shoal/backup/accept")
    assert [run.id for run in machine.backups.asked] == [accepted["ID"]]


async def test_a_manifest_names_its_generation_and_the_backup_before_it(world: World) -> None:
    _, new = await restored_elsewhere(world)
    await new.back_up("first")
    await new.back_up("point", stack="db")
    before = (await find_manifest(world.repository, "shared")).origin
    first = (await find_manifest(world.repository, "first")).origin
    await new.back_up("second")
    second = (await find_manifest(world.repository, "second")).origin
    assert [each.previous for each in (before, first, second)] == ["", "shared", "first"]
    assert before.generation < first.generation == second.generation
    assert (before.node, first.node) == ("old", "new")


async def test_a_rolled_back_host_goes_on_with_backups_that_do_not_count(world: World) -> None:
    host = await rolled_back(world)
    for number in range(KEPT_RUNS + 2):
        await host.back_up(f"stale{number}", wait=DAY)
        assert host.problems.keys() == {STALE}
    last = {f"stale{KEPT_RUNS}", f"stale{KEPT_RUNS + 1}"}
    assert world.repository.backups == {"sunday", "friday", *last}
    assert (await host.lines()).stale == last
    assert "restore stack db --backup friday" in host.problems[STALE]
    for outside in (False, True):
        restore, warnings, _ = await host.plan(outside=outside)
        assert restore.backup == "friday"
        assert f"--backup stale{KEPT_RUNS + 1}" in warnings
    assert "--backup friday" in (await host.plan(f"stale{KEPT_RUNS}"))[1]


async def test_a_snapshot_from_before_the_setup_is_noticed(world: World) -> None:
    await (await world.boot("host")).back_up("friday")
    host = await world.boot("host")
    await host.back_up("stale")
    assert host.problems.keys() == {STALE}


async def test_a_stale_restore_point_replaces_no_backup(world: World) -> None:
    host = await rolled_back(world)
    await host.back_up("point", stack="db")
    restore, warnings, source = await host.plan()
    assert (restore.backup, source.newer_points(str)) == ("friday", [])
    assert "--backup point" in warnings
    assert host.problems.keys() == {STALE}
    assert (await host.plan("point"))[0].backup == "point"


async def test_a_plan_names_only_the_last_stale_restore_point_of_its_data(world: World) -> None:
    host = await rolled_back(world)
    await host.back_up("stale")
    await host.back_up("early", stack="db")
    await host.back_up("late", stack="db")
    await host.back_up("other", Volumes(("blog",)), stack="blog")

    async def named(backup: str = "") -> set[str]:
        return set(re.findall(r"--backup (\w+)", (await host.plan(backup))[1]))

    assert await named() == {"stale", "late"}
    assert await named("stale") == {"friday", "late"}
    assert await named("late") == {"friday"}
    await host.back_up("next")
    assert await named() == {"next"}


@pytest.mark.parametrize("listed", [False, True])
async def test_a_plan_does_not_offer_the_chosen_backups_predecessor(world: World, listed: bool) -> None:
    old, new = await restored_elsewhere(world)
    await old.back_up("unaware")
    await new.back_up("new1")
    if listed:
        await old.list_backups()
    await old.back_up("old1")
    await old.back_up("old2")
    assert re.findall(r"--backup (\w+)", (await new.plan("old2"))[1]) == ["new1"]


async def test_a_listing_tells_the_managers_of_a_foreign_backup(world: World) -> None:
    host = await rolled_back(world)
    await host.list_backups("a copy of the repository")
    assert host.problems == {}
    await host.list_backups()
    assert host.problems.keys() == {STALE}
    assert (await host.api.ok("GET", "/shoal/backup"))["Rival"]["ID"] == "friday"


@pytest.mark.parametrize("role", [Role.WORKER, Role.MANAGER])
async def test_a_worker_may_have_newer_data_than_the_foreign_backup(
    world: World, monkeypatch, role: Role
) -> None:
    host = await rolled_back(world)
    has = NodeDescription(hostname="n", local_volumes={"db_data": 1, "unrelated": 1})
    store = host.api.manager.store
    await store.update(lambda tx: tx.create(Node(id="n", role=role, description=has)))
    monkeypatch.setattr(Source, "state", AsyncMock(return_value=store.view()))
    await host.list_backups()
    assert ("db_data on n" in host.problems[STALE]) == (role is Role.WORKER)
    assert "unrelated" not in host.problems[STALE]
    assert ("shoal backup accept" in (await host.plan())[1]) == (role is Role.WORKER)
    assert "shoal backup accept" not in (await host.plan("sunday"))[1]


async def test_accepted_data_counts_with_its_earlier_backups(world: World) -> None:
    host = await rolled_back(world)
    await host.back_up("monday")
    await accept(host)
    assert (host.problems, await host.newest()) == ({}, "monday")
    await host.back_up("next")
    assert (host.problems, (await host.lines()).stale) == ({}, set())
    assert await host.newest(outside=True) == "next"
    assert world.repository.backups == {"monday", "next"}


async def test_there_is_nothing_to_accept_without_a_rival(world: World) -> None:
    host = await world.boot("host")
    before = host.state
    assert await host.api.ok("POST", "/shoal/backup/accept") == {"Rival": "", "ID": ""}
    assert host.state == before


@pytest.mark.parametrize("noticed", [True, False])
async def test_a_restore_of_the_other_backup_settles_it(world: World, noticed: bool) -> None:
    host = await rolled_back(world)
    if noticed:
        await host.back_up("stale")
    assert await host.restore() == []
    await host.back_up("next")
    assert (host.problems, await host.newest(outside=True)) == ({}, "next")
    assert (await find_manifest(world.repository)).origin.previous == ("friday" if noticed else "sunday")
    assert world.repository.backups == {"friday", "next", *(["stale"] if noticed else [])}
    for day in range(15):
        await host.back_up(str(day), wait=DAY)
    assert world.repository.backups == {"13", "14"}


async def test_only_a_restore_of_all_its_data_settles_it(world: World) -> None:
    both = ("db", "blog")
    host = await rolled_back(world, both)
    await host.back_up("stale", Volumes(both))
    await host.restore("sunday", "blog")
    await host.restore("friday", "blog", target="copy")
    (warning,) = await host.restore("friday", "db")
    await host.back_up("half", Volumes(both))
    for text in (warning, host.problems[STALE]):
        assert "restore stack blog --backup friday" in text
        assert "restore stack db" not in text
    assert await host.restore(volume="blog") == []
    assert host.problems == {}


async def test_an_old_server_returns_after_the_first_backup_of_the_new_one(world: World) -> None:
    old, new = await restored_elsewhere(world)
    await new.back_up("new0")
    for number in (1, 2, 3):
        await old.back_up(f"old{number}")
    assert {"shared", "new0"} <= world.repository.backups
    assert [await each.newest() for each in (old, new)] == ["new0", "new0"]
    for number in (1, 2):
        await new.back_up(f"new{number}")
    assert (old.problems.keys(), new.problems.keys()) == ({STALE}, {RIVAL})
    assert world.repository.backups == {"old2", "old3", "new1", "new2"}
    await accept(new)
    await new.back_up("new3")
    assert new.problems == {}
    await old.back_up("old4")
    await new.back_up("new4")
    assert new.problems.keys() == {RIVAL}


async def test_an_old_server_returns_before_the_first_backup_of_the_new_one(world: World) -> None:
    old, new = await restored_elsewhere(world)
    await old.back_up("old1")
    restore, warnings, _ = await new.plan()
    assert restore.backup == "shared"
    assert "--backup old1" in warnings
    for number in (1, 2, 3):
        await new.back_up(f"new{number}")
    await old.back_up("old2")
    assert (old.problems.keys(), new.problems.keys()) == ({STALE}, {RIVAL})
    assert (await new.lines()).stale == {"old1", "old2"}
    assert await new.newest(outside=True) == "new3"


async def test_the_old_server_can_be_the_right_one(world: World) -> None:
    old, new = await restored_elsewhere(world)
    await new.back_up("new1")
    await old.back_up("old1")
    await new.back_up("new2")
    await accept(old)
    await old.back_up("old2")
    await new.back_up("new3")
    assert (old.problems, new.problems.keys()) == ({}, {STALE})
    assert await new.newest(outside=True) == "old2"
    assert {"old1", "old2"} <= world.repository.backups


@pytest.mark.parametrize("rejected_is_later", [False, True])
async def test_rejected_data_is_no_default_after_a_restore_of_the_old_servers(
    world: World, rejected_is_later: bool
) -> None:
    old, new = await restored_elsewhere(world)
    await new.back_up("rejected")
    await old.back_up("wanted")
    if rejected_is_later:
        await new.back_up("rejected2")
    assert await new.restore("wanted") == []
    assert [run.stack for run in new.backups.asked] == [""]
    assert (new.problems, await new.newest()) == ({}, "wanted")
    await new.back_up("lacking", Volumes(breaks="db"))
    for outside in (False, True):
        assert [step.backup for step in (await new.plan(outside=outside))[0].steps] == ["wanted"]
    await new.back_up("next")
    assert (new.problems, await new.newest(outside=True)) == ({}, "next")
    await old.back_up("again")
    assert (old.problems.keys(), await old.newest(outside=True)) == ({STALE}, "next")


async def test_two_machines_back_up_at_the_same_time(world: World) -> None:
    old, new = await restored_elsewhere(world)
    await old.back_up("old1", Volumes(meanwhile=lambda: new.back_up("new1")))
    assert (await find_manifest(world.repository, "old1")).state.snapshot in world.repository.files
    assert (old.problems.keys(), await old.newest(outside=True)) == ({STALE}, "new1")


async def test_each_line_builds_on_its_own_layers(world: World) -> None:
    old, new = await restored_elsewhere(world)
    for machine in (new, old):
        layers = Layers((await world.repository.store("layer", Volumes().stream("layer"), [TAG]),), 1)
        await machine.back_up(machine.hostname, Volumes(layers=layers, labels={"of": machine.hostname}))
    opened = SimpleNamespace(repository=world.repository, catalog=world.folder / "catalog")
    for machine in (new, old):
        earlier = EarlierParts(opened, machine.state.id, is_damaged=False, line=machine.state.ancestry.line)
        assert (await earlier.of("local db n")).labels == {"of": machine.hostname}


async def test_a_server_of_an_earlier_release_returns(world: World) -> None:
    old, new = await restored_elsewhere(world)
    await new.back_up("new1")
    await old.back_up("old1", compares=False)
    assert await new.newest(outside=True) == "new1"
    await new.back_up("new2")
    assert new.problems.keys() == {RIVAL}


async def test_own_runs_raise_no_alarm_however_they_end(world: World) -> None:
    host = await world.boot("host")
    await host.back_up("unreported", reports=False)
    await host.back_up("point", stack="db", reports=False)
    for number in range(KEPT_RUNS + 1):
        with pytest.raises(Unavailable):
            await host.back_up(f"broken{number}", Volumes(breaks="state"))
    await host.api.ok("DELETE", "/shoal/backup")
    await host.set_up()
    await host.back_up("next")
    assert (host.problems, await host.newest()) == ({}, "next")


async def test_a_change_of_the_repository_and_back_raises_no_alarm(world: World) -> None:
    host = await world.boot("host")
    await host.back_up("first")
    host.repository = Repository(world)
    await host.set_up("other")
    for number in range(KEPT_RUNS + 1):
        await host.back_up(str(number))
    host.repository = world.repository
    await host.set_up()
    await host.back_up("back")
    assert (host.problems, await host.newest()) == ({}, "back")


async def test_stale_data_counts_in_a_repository_of_its_own(world: World) -> None:
    host = await rolled_back(world)
    await host.back_up("stale")
    host.repository = Repository(world)
    await host.set_up("other")
    assert host.problems == {}
    await host.back_up("apart")
    assert (host.problems, (await host.lines()).stale) == ({}, set())


async def test_a_restore_of_the_cluster_from_an_older_backup_raises_no_alarm(world: World) -> None:
    old = await world.boot("old")
    await old.back_up("older")
    saved = old.state
    await old.back_up("newer")
    new = await world.restore("new", saved)
    await new.back_up("next")
    assert (new.problems, await new.newest()) == ({}, "next")
    assert (await find_manifest(world.repository)).origin.previous == "older"


async def test_a_trial_beside_the_original_disturbs_nothing(world: World) -> None:
    original, trial = await restored_elsewhere(world, paused=True)
    await original.back_up("next")
    assert (await trial.newest(), (await trial.lines()).stale) == ("next", set())
    await trial.list_backups()
    assert trial.state.ancestry.rival is None
    await trial.restore()
    await original.back_up("last")
    assert (original.problems, trial.problems.keys()) == ({}, {"backups-paused"})


async def test_backups_from_before_the_record_of_ancestry_raise_no_alarm(world: World) -> None:
    host = await world.boot("host")
    await host.back_up("before", compares=False)
    assert host.state.ancestry == Ancestry()
    await host.back_up("after")
    await host.back_up("last")
    assert (host.problems, world.repository.backups) == ({}, {"after", "last"})


async def test_a_generation_from_a_clock_that_was_ahead_hides_no_rollback(world: World) -> None:
    host = await world.boot("host")
    await host.change(ancestry=replace(host.state.ancestry, generation=world.time + 365 * DAY))
    snapshot = host.state
    await host.back_up("friday")
    host = await world.boot("host", snapshot)
    await host.back_up("stale")
    assert host.problems.keys() == {STALE}
