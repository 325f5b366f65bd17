"""A restore's steps follow from the backup, and each service waits for exactly its own data."""

from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, InvalidArgument, NotFound
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.seams import SECOND
from cluster.values.stack_label import STACK
from cluster.volumes.backup import CopyMarks, VolumeSource
from cluster.volumes.replicated import Located
from manager.backup.manifest import Manifest, Missing, Stored, VolumePart
from manager.restores.planning.proposal import with_users
from shoal.backup.restic import Repository
from shoal.backup.restoring import parts
from shoal.backup.restoring.plan import age_line, volume_plan, without
from shoal.backup.volumes import _for_local_copy
from tests.unit.backup.runs import STORE
from worker.replicated_volumes.copying.link import Done, Order

STORED = Stored("snapshot", 1, "digest")
DATA = VolumePart(name="data", kind="local", node="host1", time=1, stored=STORED, services=("db",))
BACKUP = Manifest(id="new", cluster_id="c", time=2, state=STORED, volumes=(DATA,))


def test_a_part_that_failed_comes_from_the_newest_backup_that_has_it() -> None:
    failed = replace(BACKUP, volumes=(), failed=(Missing(DATA.key, "volume data", "its node is down"),))
    backups = [failed, replace(BACKUP, id="older"), replace(BACKUP, id="oldest")]
    plan = volume_plan(backups, "data", "", "", ["db"])
    assert [(step.kind, step.backup) for step in plan.steps] == [(StepKind.VOLUME, "older")]
    assert plan.held == {"db"}


def test_a_volume_that_was_removed_before_the_backup_is_not_found() -> None:
    with pytest.raises(NotFound, match="backup new has no volume data"):
        volume_plan([replace(BACKUP, volumes=()), replace(BACKUP, id="older")], "data", "", "", [])


def test_local_volumes_of_one_name_need_a_choice() -> None:
    both = replace(BACKUP, volumes=(DATA, replace(DATA, node="host2")))
    with pytest.raises(InvalidArgument, match="host1, host2 each had"):
        volume_plan([both], "data", "", "", [])
    assert [step.host for step in volume_plan([both], "data", "host2", "", []).steps] == ["host2"]


def test_nodes_with_one_hostname_give_a_volume_one_step() -> None:
    lost = Missing(DATA.key, "volume data", "its node is down")
    older = replace(BACKUP, id="older")
    succeeded, both_lost = replace(BACKUP, failed=(lost,)), replace(BACKUP, volumes=(), failed=(lost, lost))
    assert [step.backup for step in volume_plan([succeeded, older], "data", "", "", []).steps] == ["new"]
    assert [step.backup for step in volume_plan([both_lost, older], "data", "", "", []).steps] == ["older"]


def test_a_service_that_has_mounted_a_volume_since_the_backup_stops_too() -> None:
    steps = tuple(
        RestoreStep(kind=k, name="data", services=("db",)) for k in (StepKind.VOLUME, StepKind.STACK)
    )
    present = [
        VolumeSource(name="data", driver="local", services=("report",)),
        VolumeSource(name="logs", driver="local", services=("web",)),
    ]
    plan = with_users(Restore(subject="stack data", backup="new", steps=steps), present)
    assert [step.services for step in plan.steps] == [("db", "report"), ("db",)]


def test_each_part_has_its_age_and_one_from_an_earlier_backup_names_that() -> None:
    (step,) = volume_plan([BACKUP], "data", "", "", []).steps
    said = "volume data of host1 is 25 h old (1970-01-01 00:00:00 UTC)"
    assert age_line(step, "new", BACKUP, 25 * 3600 * SECOND) == said
    assert age_line(step, "newer", BACKUP, 25 * 3600 * SECOND) == (
        f"{said}: backup newer lacks it, so it comes from the earlier backup new"
    )


def test_a_login_is_passed_over_with_its_services_dump() -> None:
    dump = RestoreStep(kind=StepKind.DUMP, name="db", backup="new", failed=True)
    login = RestoreStep(kind=StepKind.LOGIN, name="db", backup="new", services=("web",))
    restore = Restore(subject="stack shop", backup="new", steps=(dump, login, replace(login, name="mq")))
    assert [step.done for step in without(restore, ["db"]).steps] == [True, True, False]


def test_a_restore_offers_to_go_on_without_what_no_backup_has() -> None:
    lacking = RestoreStep(kind=StepKind.VOLUME, name="db", host="a", services=("db",))
    waiting = replace(lacking, host="b", backup="new", services=("other",))
    dump = RestoreStep(kind=StepKind.DUMP, name="db", backup="new")
    restore = Restore(subject="the cluster", backup="new", steps=(lacking, waiting, dump))
    assert restore.resume_command == "shoal restore resume --without db"
    rest = without(restore, ["db"])
    assert [step.done for step in rest.steps] == [True, False, False]
    assert (rest.held, rest.resume_command) == ({"other"}, "shoal restore resume")
    with pytest.raises(InvalidArgument, match="--without bd"):
        without(restore, ["bd"])


@pytest.mark.parametrize(("name", "kept"), [("data", {STACK, "tier"}), ("copy", {"tier"})])
async def test_a_copy_under_another_name_is_not_its_stacks(monkeypatch, name, kept) -> None:
    async def write(swarm, target, chunks):
        written.append(set(target.labels))
        return Done()

    written: list[set[str]] = []
    monkeypatch.setattr(parts, "write_volume", write)
    part = replace(DATA, driver="shoal", labels={STACK: "shop", "tier": "data"})
    await parts.restore_volume(Mock(), Repository(STORE), part, name, None, print, force=False)
    assert written == [kept]


async def test_a_copy_gets_the_device_of_its_new_name_but_not_the_original_s(monkeypatch) -> None:
    async def options_of_copy(original_device: str) -> dict[str, str]:
        target = parts.target_of(replace(DATA, options={"device": original_device}), "copy", DATA.node)
        return (await _for_local_copy(Mock(), Located("n", DATA.node), target, Order("write-local"))).options

    mounted = {"o": "bind", "device": "/mnt/new"}
    monkeypatch.setattr(
        "cluster.volumes.calls.COPY_MARKS", AsyncMock(return_value=CopyMarks(options=mounted))
    )
    assert await options_of_copy("") == await options_of_copy("/mnt/old") == mounted
    with pytest.raises(Conflict, match="files of the original"):
        await options_of_copy("/mnt/new/db")
