"""Services that wait for others: at their first start only, and with a sentence that says for what."""

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.objects import ContainerStatus, TaskStatus
from cluster.spec import (
    ContainerSpec,
    GlobalMode,
    ReplicatedJobMode,
    ReplicatedMode,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from cluster.states import NodeState, RestartCondition, TaskReason, TaskState
from manager.orchestrator.start_order import check_circle, waits_for
from tests.fakes.world import World

JOB = ServiceMode(replicated_job=ReplicatedJobMode(max_concurrent=1, total_completions=2))
GLOBAL = ServiceMode(global_=GlobalMode())


def spec(
    name: str, needs: str = "", replicas: int = 1, mode: ServiceMode | None = None, image: str = "v1"
) -> ServiceSpec:
    return ServiceSpec(
        name=name,
        labels={"shoal.depends-on": needs} if needs else {},
        mode=mode or ServiceMode(replicated=ReplicatedMode(replicas=replicas)),
        task_template=TaskSpec(container_spec=ContainerSpec(image=image)),
    )


class Cluster(World):
    """Two nodes. Tasks start when a test says so."""

    def __init__(self) -> None:
        super().__init__()
        self.node("a")
        self.node("b")

    def go_on(self) -> None:
        """Decide and place, but start nothing."""
        for _ in range(3):
            self.settle()
            self.schedule()

    def placed(self, service: str) -> int:
        """How many of its tasks have a node that was told of them."""
        return sum(task.status.state >= TaskState.ASSIGNED for task in self.tasks(service))

    def reports(self, service: str, state: TaskState, error: str = "") -> None:
        """All its tasks that have not ended get to a state."""
        for task in self.tasks(service):
            if task.status.state < state:
                self.report(task, state, error)

    def waits(self, service: str) -> list[str]:
        """What one waits for."""
        found = self.view.by_name(type(self.service(spec("x"))), service)
        assert found is not None
        return list(waits_for(self.view, found))


def test_nothing_starts_before_what_it_waits_for_and_says_so() -> None:
    cluster = Cluster()
    cluster.service(spec("web", "db:service_healthy", replicas=2))
    cluster.go_on()
    assert [task.held for task in cluster.tasks("web")] == [True, True]
    assert cluster.notes["start"] == "waits for db to be created"
    cluster.service(spec("db", replicas=2))
    cluster.go_on()
    assert (cluster.placed("db"), cluster.placed("web")) == (2, 0)
    for task in cluster.tasks("web"):
        cluster.report(task, TaskState.PENDING)  # the allocator's part
    cluster.go_on()
    assert {task.status.error for task in cluster.tasks("web")} == {"waits for db to be healthy"}
    cluster.report(cluster.tasks("db")[0], TaskState.RUNNING)
    cluster.go_on()
    assert cluster.placed("web") == 0
    cluster.reports("db", TaskState.RUNNING)
    cluster.go_on()
    assert cluster.placed("web") == 2


def test_what_has_started_once_does_not_wait_again() -> None:
    cluster = Cluster()
    cluster.service(spec("db"))
    cluster.service(spec("web", "db:service_healthy"))
    cluster.work()
    assert len(cluster.running("web")) == 1
    cluster.reports("db", TaskState.FAILED)
    cluster.service(spec("db", image="broken"))
    cluster.go_on()
    (web,) = cluster.running("web")
    cluster.report(web, TaskState.FAILED)
    cluster.service(spec("web", "db:service_healthy", replicas=3, image="v2"))
    cluster.go_on()
    assert not [task for task in cluster.tasks("web") if task.held]
    # All down, and up again: that is a start.
    cluster.service(spec("web", "db:service_healthy", replicas=0))
    cluster.go_on()
    cluster.service(spec("web", "db:service_healthy", replicas=1))
    cluster.go_on()
    assert [task.held for task in cluster.tasks("web") if not task.desired_state.stops] == [True]


def test_a_label_for_a_service_that_runs_holds_nothing_up() -> None:
    cluster = Cluster()
    cluster.service(spec("web"))
    cluster.work()
    cluster.service(spec("web", "gone", replicas=2))
    cluster.work()
    assert len(cluster.running("web")) == 2


def test_without_the_label_tasks_go_on() -> None:
    cluster = Cluster()
    cluster.service(spec("web", "gone"))
    cluster.work()
    assert not cluster.running("web")
    cluster.service(spec("web"))
    cluster.work()
    assert len(cluster.running("web")) == 1


def test_a_job_runs_before_the_service_and_again_with_each_execution() -> None:
    cluster = Cluster()
    cluster.service(spec("web", "init:service_completed_successfully"))
    cluster.service(spec("init", mode=JOB))
    cluster.go_on()
    cluster.reports("init", TaskState.COMPLETE)
    cluster.go_on()
    assert cluster.placed("web") == 0
    cluster.reports("init", TaskState.COMPLETE)
    cluster.go_on()
    assert cluster.placed("web") == 1

    cluster.service(spec("report", "db", mode=JOB))
    cluster.service(spec("db"))
    cluster.work()
    cluster.reports("report", TaskState.COMPLETE)
    cluster.set_node("a", NodeState.DOWN)
    cluster.set_node("b", NodeState.DOWN)
    cluster.service(spec("db", image="v2"))
    cluster.go_on()
    cluster.service(spec("report", "db", mode=JOB, image="v2"))
    cluster.go_on()
    assert [task.held for task in cluster.tasks("report") if task.job_iteration == 1] == [True]


def test_what_failed_for_good_is_named_or_done_without() -> None:
    cluster = Cluster()
    once = RestartPolicy(condition=RestartCondition.NONE)
    init = spec("init", mode=JOB)
    init = replace(init, task_template=replace(init.task_template, restart_policy=once))
    cluster.service(init)
    cluster.service(spec("strict", "init:service_completed_successfully"))
    cluster.service(spec("lax", "init:service_completed_successfully:required=false,gone:required=false"))
    cluster.go_on()
    assert cluster.placed("lax") == 0
    cluster.reports("init", TaskState.FAILED, "exit 3")
    cluster.go_on()
    assert (cluster.placed("strict"), cluster.placed("lax")) == (0, 1)
    assert cluster.waits("strict") == ["init to complete, which failed (exit 3)"]


def test_a_started_container_is_enough_unless_health_is_asked_for() -> None:
    cluster = Cluster()
    cluster.service(spec("db", mode=GLOBAL))
    cluster.service(spec("early", "db"))
    cluster.service(spec("late", "db:service_healthy"))
    cluster.go_on()
    cluster.reports("db", TaskState.STARTING)
    cluster.go_on()
    assert cluster.placed("early") == 0  # its container is about to start
    for task in cluster.tasks("db"):
        status = TaskStatus(state=TaskState.STARTING, container=ContainerStatus(pid=7))
        cluster.put(replace(task, status=status))
    cluster.go_on()
    assert (cluster.placed("early"), cluster.placed("late")) == (1, 0)


def test_a_task_that_ended_before_its_checks_passed_has_completed_and_was_never_healthy() -> None:
    cluster = Cluster()
    cluster.service(spec("db"))
    cluster.service(spec("after", "db:service_completed_successfully"))
    cluster.service(spec("web", "db:service_healthy"))
    cluster.go_on()
    (task,) = cluster.tasks("db")
    cluster.put(replace(task, status=TaskStatus(state=TaskState.COMPLETE, reason=TaskReason.NEVER_HEALTHY)))
    assert (cluster.waits("after"), cluster.waits("web")) == ([], ["db to be healthy"])


def test_an_updated_service_has_to_get_there_with_its_new_specification() -> None:
    cluster = Cluster()
    cluster.service(spec("db"))
    cluster.work()
    cluster.service(spec("db", image="v2"))
    cluster.service(spec("web", "db"))
    assert cluster.waits("web") == ["db to start"]
    cluster.advance(20)
    assert len(cluster.running("web")) == 1


def test_circles_are_refused_with_their_names() -> None:
    cluster = Cluster()
    cluster.service(spec("a", "b"))
    cluster.service(spec("b", "c,other"))
    cluster.service(spec("other"))
    check_circle(cluster.view, spec("c", "other"))
    with pytest.raises(InvalidArgument, match="wait for each other: c → a → b → c"):
        check_circle(cluster.view, spec("c", "other,a"))
    with pytest.raises(InvalidArgument, match="d → d"):
        check_circle(cluster.view, spec("d", "d"))
