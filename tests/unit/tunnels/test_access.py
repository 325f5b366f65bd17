"""The leader chooses a tunnel's task, checks the caller, and keeps a record."""

import random
from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Forbidden, InvalidArgument, NotFound, Unavailable
from cluster.extensions.container import label
from cluster.objects import (
    AuditRecord,
    Node,
    NodeDescription,
    NodeStatus,
    OneOff,
    Service,
    StoreObject,
    Task,
    TaskStatus,
)
from cluster.protocol.tunnels import Purpose, TunnelRequest
from cluster.rbac import Caller, UserRole, rights_named
from cluster.seams import SystemClock
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.states import NodeState, TaskState
from cluster.values.stack_label import STACK
from manager.audit import uses
from manager.rbac.task_access import check_entry, choose, tasks_meant
from manager.store import Store, View
from tests.fakes.proposer import LocalProposer
from worker.tunnels.serve import is_refusal

ANN = Caller("ann", UserRole.DEPLOYER, ("shop",), allow=("exec",))
EXEC = TunnelRequest("exec", "web")
NODE = Node(
    id="n",
    description=NodeDescription(hostname="one"),
    status=NodeStatus(state=NodeState.READY),
)
WEB = Service(id="s", spec=ServiceSpec(name="web", labels={STACK: "shop"}))


def task(slot: int, **fields: object) -> Task:
    running = Task(
        id=f"t{slot}",
        service_id="s",
        service_name="web",
        service_labels={STACK: "shop"},
        slot=slot,
        node_id="n",
        status=TaskStatus(state=TaskState.RUNNING),
        desired_state=TaskState.RUNNING,
    )
    return replace(running, **fields)


async def store_with(*objects: StoreObject) -> Store:
    store = Store(SystemClock(), random.Random(1))
    LocalProposer(store)
    await store.update(lambda tx: [tx.create(each) for each in objects])
    return store


def chosen(view: View, target: str, caller: Caller = ANN, request: TunnelRequest = EXEC) -> str:
    return choose(view, tasks_meant(view, caller, target), request)[0].id


async def test_a_name_means_a_task_that_stays() -> None:
    view = (await store_with(NODE, WEB, task(1, desired_state=TaskState.SHUTDOWN), task(2), task(3))).view()
    assert [chosen(view, each) for each in ("web", "web.1", "web.3", "t3", "web.3.t3")] == [
        "t2",
        "t1",
        "t3",
        "t3",
        "t3",
    ]
    with pytest.raises(Unavailable, match=r"can.t enter web\.1\.t1: it has no running task"):
        chosen(view, "t1", request=TunnelRequest("forward", "t1", wait=True))
    with pytest.raises(Unavailable, match="no running task"):
        chosen(view, "web.1", request=TunnelRequest("forward", "web.1", wait=True))
    for target in ("web", "web.2", "t2"):
        with pytest.raises(NotFound, match="no service or task"):
            chosen(view, target, replace(ANN, stacks=("blog",)))


async def test_a_task_that_does_not_get_ready_is_entered_if_none_runs() -> None:
    stuck = replace(task(1), status=TaskStatus(state=TaskState.STARTING, reason="unhealthy"))
    view = (await store_with(NODE, WEB, stuck, task(2))).view()
    assert [chosen(view, each) for each in ("web", "web.1")] == ["t2", "t1"]


@pytest.mark.parametrize(
    "power",
    [
        {"spec": TaskSpec(container_spec=ContainerSpec(mounts=[Mount(type="bind", source="/etc")]))},
        {"spec": TaskSpec(container_spec=ContainerSpec(capability_add=["CAP_SYS_ADMIN"]))},
        {"service_labels": {STACK: "shop", label("privileged"): "true"}},
        {"service_labels": {STACK: "shop", label("pid"): "host"}},
    ],
)
async def test_only_admins_enter_a_task_with_power_though_its_service_has_none(
    power: dict[str, object],
) -> None:
    view = (await store_with(NODE, WEB)).view()
    check_entry(view, ANN, task(1), EXEC)
    check_entry(view, Caller("root"), task(1, **power), EXEC)
    with pytest.raises(Forbidden, match="takes an admin"):
        check_entry(view, ANN, task(1, **power), EXEC)


def test_no_role_below_admin_has_a_right_by_itself() -> None:
    assert [role for role in UserRole if Caller(role=role).has_right("exec")] == [UserRole.ADMIN]
    assert ANN.has_right("exec") is True
    assert ANN.has_right("cp") is False
    assert not replace(ANN, role=UserRole.NONE).has_right("exec")
    assert not replace(ANN, allow=("cp",)).covers(ANN)
    assert rights_named([" CP", "exec", "cp"]) == ("exec", "cp")
    with pytest.raises(InvalidArgument, match="invalid right 'ssh'"):
        rights_named(["ssh"])


async def test_refusals_push_only_refusals_out_of_the_audit_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uses, "KEPT_USES", 2)
    store = await store_with(AuditRecord(id="change", object_kind="service"))
    request = replace(EXEC, command=("psql", "password"), env=("KEY=password",))
    for _ in range(2):  # asked again after an election
        await store.update(lambda tx: uses.record_use(tx, "used", ANN, request, task(1)))
    for number in "123":
        await store.update(lambda tx, id=number: uses.record_use(tx, id, ANN, EXEC, None, "no"))
    records = list(store.view().all(AuditRecord))
    assert [each.id for each in records] == ["change", "used.t1", "2.refused", "3.refused"]
    assert records[1].differences == ("psql with 1 argument", "Env: KEY")


@pytest.mark.parametrize(
    ("word", "told"), [("mysql -pword", "mysql …"), (" a\tword", "a …"), ("KEY=word psql", "KEY …")]
)
async def test_a_command_in_one_word_is_recorded_without_its_arguments(word: str, told: str) -> None:
    store = await store_with()
    await store.update(lambda tx: uses.record_use(tx, "used", ANN, replace(EXEC, command=(word,)), task(1)))
    assert [each.differences for each in store.view().all(AuditRecord)] == [(told,)]


async def test_a_nodes_refusal_marks_the_use_once() -> None:
    store = await store_with()
    await store.update(lambda tx: uses.record_use(tx, "used", ANN, replace(EXEC, user="0"), task(1)))
    for task_id in ("t1", "t1", "t2"):
        await store.update(lambda tx, id=task_id: uses.record_late_refusal(tx, "used", id, "no"))
    assert [each.differences for each in store.view().all(AuditRecord)] == [
        ("a shell", "as 0", "refused: no")
    ]


def test_a_missing_right_or_permission_is_a_refusal() -> None:
    unwritten = InvalidArgument("can't write a")
    unwritten.__cause__ = PermissionError()
    assert all(map(is_refusal, (Forbidden("no"), PermissionError(), unwritten)))
    assert not any(map(is_refusal, (NotFound("no"), FileNotFoundError())))


@pytest.mark.parametrize(
    ("purpose", "one_off", "is_entered"),
    [
        ("upload", OneOff(), True),
        ("list", OneOff(), True),
        ("exec", OneOff(), False),
        ("upload", None, False),
    ],
)
async def test_only_a_one_offs_files_are_reached_before_its_start(
    purpose: Purpose, one_off: OneOff | None, is_entered: bool
) -> None:
    waiting = task(1, one_off=one_off, status=TaskStatus(state=TaskState.READY))
    view = (await store_with(NODE, WEB)).view()
    with nullcontext() if is_entered else pytest.raises(FailedPrecondition):
        assert choose(view, [waiting], TunnelRequest(purpose, "t1"))[0] == waiting
