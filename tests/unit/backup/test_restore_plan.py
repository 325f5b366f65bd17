"""A restore's steps follow from the backup, and each service waits for exactly its own data."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.volumes.backup import VolumeSource
from shoal.backup.manifest import Manifest, Missing, VolumePart
from shoal.backup.restic import Stored
from shoal.backup.restoring.plan import volume_plan, with_users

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
