"""A restore's record stops services, keeps them from nodes, and sends them to their restored data."""

import msgspec
import pytest
from msgspec.structs import replace

from cluster.objects import Service, Task, TaskStatus
from cluster.objects.backup import CANCELLED, BackupRun, Backups, BackupSettings
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.spec import ContainerSpec, Mount, RestartPolicy, ServiceSpec, TaskSpec
from cluster.states import RestartCondition, TaskState
from manager.backup.schedule import GAVE_WAY
from manager.problems.backups import LATE, backup_problems, is_held_as_planned
from manager.scheduler.decide import confirm, decide
from manager.scheduler.table import NodeTable
from manager.scheduler.volume_locality import RESTORING
from tests.unit.api.manager import Api

STEP = RestoreStep(kind=StepKind.VOLUME, name="data", host="old", backup="b1", services=("db",))
RESTORE = Restore(subject="volume data", backup="b1", run="first", steps=(STEP,))
SPEC = TaskSpec(
    container_spec=ContainerSpec(image="db", mounts=[Mount(type="volume", source="data", target="/data")])
)
WAITING = Task(
    id="t1",
    service_id="s1",
    service_name="db",
    slot=1,
    spec=SPEC,
    desired_state=TaskState.RUNNING,
    status=TaskStatus(state=TaskState.PENDING),
)


async def write(api: Api, expected: str, restore: Restore | None) -> tuple[int, object]:
    change = {"expected": expected, "restore": msgspec.to_builtins(restore)}
    response = await api.client.post("/shoal/backup/restore/record", json=change)
    return response.status, await response.json()


async def add(api: Api, task: Task) -> None:
    await api.manager.store.update(lambda tx: tx.create(Service(id="s1", spec=ServiceSpec(name="db"))))
    await api.manager.store.update(lambda tx: tx.create(task))


def stored(api: Api) -> Task:
    task = api.manager.store.view().get(Task, "t1")
    assert task is not None
    return task


@pytest.mark.parametrize(
    ("condition", "desired"),
    [(RestartCondition.ANY, TaskState.SHUTDOWN), (RestartCondition.NONE, TaskState.REMOVE)],
)
async def test_a_held_service_stops(api: Api, condition: RestartCondition, desired: TaskState) -> None:
    spec = replace(SPEC, restart_policy=RestartPolicy(condition=condition))
    await add(api, replace(WAITING, spec=spec, node_id="founder", status=TaskStatus(state=TaskState.RUNNING)))
    assert await write(api, "", RESTORE) == (200, ["db"])
    assert stored(api).desired_state is desired


async def test_a_held_service_gets_no_node_and_then_that_of_its_data(api: Api) -> None:
    await add(api, WAITING)
    await write(api, "", RESTORE)
    table = NodeTable.of(api.manager.store.view())
    assert RESTORING in decide(table, [WAITING], 0).explanation
    assert RESTORING in confirm(table, replace(WAITING, node_id="founder")).explanation
    await write(api, "first", replace(RESTORE, steps=(replace(STEP, done=True, node_id="founder"),)))
    assert stored(api).data_node == "founder"
    assert not NodeTable.of(api.manager.store.view()).restoring


async def test_only_the_latest_command_writes_the_record(api: Api) -> None:
    await write(api, "", RESTORE)
    assert (await write(api, "", RESTORE))[0] == 409
    assert (await write(api, "first", replace(RESTORE, run="second")))[0] == 200
    assert (await write(api, "first", None))[0] == 409
    assert await write(api, "second", None) == (200, [])


async def test_backups_wait_for_a_restore_and_stay_set_up(api: Api) -> None:
    backups = Backups(settings=BackupSettings(node_id="founder"), asked=(BackupRun(id="b2"),))
    await api.manager.store.update(lambda tx: tx.update(replace(tx.cluster(), backups=backups)))

    async def claim() -> object:
        return await (await api.client.post("/shoal/backup/claim", json={"NodeID": "founder"})).json()

    await write(api, "", RESTORE)
    assert await claim() is None
    assert (await api.client.post("/shoal/backup/runs", json={})).status == 409
    assert (await api.client.delete("/shoal/backup")).status == 409
    await write(api, "first", None)
    assert (await claim())["id"] == "b2"
    assert (await api.client.delete("/shoal/backup")).status == 204


async def running(api: Api) -> None:
    run = BackupRun(id="b2", node_id="founder", started_at=api.manager.store.view().cluster().updated_at)
    backups = Backups(running=run, asked=(BackupRun(id="c3", kind="check"),))
    await api.manager.store.update(lambda tx: tx.update(replace(tx.cluster(), backups=backups)))


async def test_a_restore_goes_before_a_running_backup_which_is_made_again(api: Api) -> None:
    await running(api)
    assert (await write(api, "", RESTORE))[0] == 200
    backups = api.manager.store.view().cluster().backups
    assert (backups.running, backups.last_backup.error, backups.last_backup.failures) == (None, GAVE_WAY, 1)


async def test_the_running_part_is_shown(api: Api) -> None:
    await running(api)
    progress = {"part": "dump of db", "since": 1, "size": 7, "number": 2, "total": 3}
    await api.ok("PUT", "/shoal/backup/runs/b2", progress)
    await api.ok("PUT", "/shoal/backup/runs/earlier", progress | {"size": 8})
    assert (await api.ok("GET", "/shoal/backup"))["Running"]["Progress"]["Size"] == 7
    assert "on dump of db (part 2 of 3)." in (await api.ok("GET", "/shoal/overview"))["Note"]


async def test_a_cancelled_run_may_tidy_up_unless_it_is_cancelled_again_and_is_not_repeated(api: Api) -> None:
    await running(api)
    assert await api.ok("DELETE", "/shoal/backup/runs") == {"IDs": ["b2", "c3"]}
    shown = await api.ok("GET", "/shoal/backup")
    assert (shown["Running"]["Cancelled"], shown["Waiting"]) == (True, [])
    assert await api.ok("DELETE", "/shoal/backup/runs") == {"IDs": ["b2"]}
    backups = api.manager.store.view().cluster().backups
    assert (backups.running, backups.last_backup.error, backups.last_backup.failures) == (None, CANCELLED, 0)


async def test_a_restore_alarms_only_when_it_has_stopped_or_is_silent(api: Api) -> None:
    await add(api, WAITING)

    def planned(later: int = 0) -> tuple[bool, bool]:
        view = api.manager.store.view()
        now = view.cluster().updated_at + later
        (restore,) = backup_problems(view, now)
        return restore.expected, is_held_as_planned(view, view.get(Service, "s1"), now)

    await write(api, "", RESTORE)
    assert (planned(), planned(LATE)) == ((True, True), (False, False))
    await write(api, "first", replace(RESTORE, waits="volume data: no room"))
    assert planned() == (False, False)
