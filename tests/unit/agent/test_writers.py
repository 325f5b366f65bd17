"""Which tasks of a node keep another from starting."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from cluster.objects import ContainerStatus, Task, TaskStatus
from cluster.objects.task import OneOff
from cluster.spec import ContainerSpec, Mount, TaskSpec
from cluster.states import TaskState
from cluster.values.stack_label import OVERLAPS
from cluster.volumes.databases import protected_data
from worker.agent import writers
from worker.agent.writers import HEAD_START, MAX_HEAD_START, Writer

GUARD = {"shoal.data.guard": "true"}
RUNNING, READY, ENDED = (
    TaskStatus(state=s) for s in (TaskState.RUNNING, TaskState.READY, TaskState.SHUTDOWN)
)


def task(service: str = "db", slot: int = 1, volume: str = "data", *, read_only: bool = False) -> Task:
    mount = Mount(type="volume", source=volume, target="/d", read_only=read_only)
    spec = TaskSpec(container_spec=ContainerSpec(mounts=[mount]))
    return Task(id="t", service_id=service, service_name=service, slot=slot, service_labels=GUARD, spec=spec)


NEW = task()
UNGUARDED = replace(NEW, service_labels={})
ONE_OFF = replace(task("run"), one_off=OneOff())
LEAVING = Writer(task(), RUNNING, leaves=True)


@pytest.mark.parametrize(
    ("other", "is_predecessor", "is_leaving_writer"),
    [
        pytest.param(LEAVING, True, True, id="same slot"),
        pytest.param(LEAVING._replace(leaves=False), False, False, id="stays"),
        pytest.param(LEAVING._replace(status=ENDED), False, False, id="ended"),
        pytest.param(LEAVING._replace(status=READY), False, False, id="never started"),
        pytest.param(LEAVING._replace(task=task(slot=2)), False, False, id="other slot"),
        pytest.param(LEAVING._replace(task=task("renamed")), False, True, id="other service"),
        pytest.param(LEAVING._replace(task=task(volume="other")), False, False, id="other volume"),
        pytest.param(LEAVING._replace(task=task(read_only=True)), False, False, id="reader"),
        pytest.param(LEAVING._replace(task=Task(id="left")), False, True, id="unknown container"),
    ],
)
def test_a_task_waits_for_a_writer_that_stops(
    other: Writer, is_predecessor: bool, is_leaving_writer: bool
) -> None:
    assert writers.predecessors(UNGUARDED, [other]) == [other] * is_predecessor
    assert writers.leaving_writer(NEW, [other]) == (other if is_leaving_writer else None)
    assert writers.leaving_writer(UNGUARDED, [other]) is None


def test_a_start_first_update_has_no_predecessors() -> None:
    assert writers.predecessors(NEW, [LEAVING, Writer(task(), RUNNING)]) == []


@pytest.mark.parametrize(("databases", "waits"), [({}, False), ({"data": "PostgreSQL"}, True)])
def test_a_finishing_worker_makes_way_unless_it_has_a_database(
    databases: dict[str, str], waits: bool
) -> None:
    new = replace(NEW, service_labels={**GUARD, OVERLAPS: "true"})
    old = LEAVING._replace(status=replace(RUNNING, finishing=True, databases=databases))
    assert writers.predecessors(new, [old]) == [old] * waits
    assert writers.leaving_writer(new, [old]) == (old if waits else None)


def test_the_volumes_of_an_image_belong_to_one_task_of_a_slot() -> None:
    status = replace(RUNNING, container=ContainerStatus(image_volumes=("v",)))
    old = Writer(task(volume="other"), status)
    assert writers.image_volume_writer(NEW, [old]) == old
    assert writers.image_volume_writer(task(slot=2), [old]) is None
    assert writers.image_volume_writer(UNGUARDED, [old]) is None
    assert writers.leaving_writer(NEW, [old._replace(leaves=True)]) is not None


def test_a_one_off_and_a_service_never_share_a_volume() -> None:
    one_off, prepared = Writer(ONE_OFF, READY), Writer(NEW, READY)
    assert writers.one_off_writer(NEW, [Writer(NEW, RUNNING), one_off]) == one_off
    assert writers.one_off_writer(NEW, [one_off._replace(status=ENDED)]) is None
    assert writers.one_off_writer(task(read_only=True), [one_off]) is None
    assert writers.one_off_writer(ONE_OFF, [one_off]) is None
    assert writers.earlier_writer(ONE_OFF, [prepared]) is None
    for first in (prepared._replace(claims_volumes=True), prepared._replace(status=RUNNING)):
        assert writers.earlier_writer(ONE_OFF, [first]) == first


def test_replicas_count_from_when_they_may_start_until_they_end() -> None:
    allowed = Writer(task(slot=2), READY, has_data=True)
    others = [
        allowed,
        allowed._replace(has_data=False),
        allowed._replace(status=ENDED),
        allowed._replace(task=task("other")),
        allowed._replace(task=task(slot=2, volume="other")),
    ]
    assert writers.replicas_on(NEW, protected_data(NEW, GUARD), others) == [allowed]


@pytest.mark.parametrize(
    ("state", "needed"), [(TaskState.RUNNING, HEAD_START), (TaskState.STARTING, MAX_HEAD_START)]
)
def test_only_the_first_replica_of_a_service_gets_a_head_start(state: TaskState, needed: int) -> None:
    first = Writer(NEW, TaskStatus(state=state), first_for=needed - 1)
    assert not writers.had_head_start(first)
    assert writers.had_head_start(first._replace(first_for=needed))
    assert writers.had_head_start(first._replace(first_for=None))
    assert writers.had_head_start(first._replace(task=replace(NEW, job_iteration=1)))


def test_a_task_without_data_does_not_read_the_snapshot() -> None:
    others: Iterator[Writer] = iter([LEAVING])
    for rule in (
        writers.predecessors,
        writers.leaving_writer,
        writers.image_volume_writer,
        writers.one_off_writer,
    ):
        assert not rule(Task(id="plain"), others)
    assert list(others) == [LEAVING]
