"""The sentences of earlier releases become fields, and those that earlier releases read keep their words."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster import earlier_messages as earlier
from cluster.api.request import refusal
from cluster.errors import ErrorCode, MissingBindSource, OutOfSequence
from cluster.extensions.depends_on import NEVER_HEALTHY
from cluster.extensions.failover import AWAITED
from cluster.objects import Task, TaskStatus
from cluster.objects.backup import MAY_BE_DAMAGED
from cluster.objects.service import JobProblem
from cluster.objects.task import MACHINE_STOPS
from cluster.states import TaskReason
from manager.orchestrator.jobs.job_outcome import NO_LEADER, OVERLAP, STOPPED
from manager.orchestrator.restart import NOT_REPLACED
from netplane.firewalls.needs import between_nodes
from shoal.daemon.manager.proxy import NOT_A_MANAGER, NOT_IN_SWARM
from worker.agent.execution.task_images import told


@pytest.mark.parametrize(
    ("message", "error", "reason"),
    [
        (AWAITED, "node a is down: the task is waited for", TaskReason.AWAITED),
        (NEVER_HEALTHY, "", TaskReason.NEVER_HEALTHY),
        (MACHINE_STOPS, "", TaskReason.MACHINE_STOPS),
        ("started with its memory, without its connections: why", "", TaskReason.CONNECTIONS_LOST),
        ("created", "waits for db to be healthy", TaskReason.DEPENDENCY),
        ("started", "task: non-zero exit (3)", TaskReason.EXIT_CODE),
        ("started", "task: non-zero exit (137): out of memory", TaskReason.OUT_OF_MEMORY),
        ("preparing", told(OSError("refused"), "web", None, "web"), TaskReason.NO_IMAGE),
        ("prepare", "port 80/tcp is in use by nginx", TaskReason.PORT_IN_USE),
        ("started", "", TaskReason.NONE),
    ],
)
def test_a_status_without_a_reason(message: str, error: str, reason: TaskReason) -> None:
    assert TaskStatus(message=message, error=error).reason == reason
    assert earlier.reason_in({"Message": message, "Err": error}) == reason
    assert TaskStatus(message=message, error=error, reason="its-own").reason == "its-own"


def test_errors_without_a_code() -> None:
    messages = (str(OutOfSequence()), NOT_A_MANAGER, NOT_IN_SWARM, refusal(404, ""))
    codes = [ErrorCode.OUT_OF_SEQUENCE, *[ErrorCode.NO_MANAGER_HERE] * 2, ErrorCode.NO_ROUTE]
    assert [earlier.error_code(None, message) for message in messages] == codes


def test_records_without_their_fields() -> None:
    assert Task(id="t", stopped_because=f"{NOT_REPLACED}: its policy is none").not_replaced
    assert not Task(id="t", stopped_because="its node is drained").not_replaced
    assert [JobProblem(cause=each).overlap for each in (OVERLAP, STOPPED, NO_LEADER)] == [
        True,
        True,
        False,
    ]
    assert earlier.missing_bind_source(str(MissingBindSource("/srv/data"))) == "/srv/data"
    for path in ("/var/lib/docker", "/var/lib/docker/containers", "/var/lib/docker-data"):
        assert earlier.missing_bind_source(message := str(MissingBindSource(path))) == path
        assert ("docker-root" in message) == (path != "/var/lib/docker-data")
    assert earlier.warns_of_damage((MAY_BE_DAMAGED, "volume a: lost"))
    assert earlier.blocked_port(f"chain input drops {between_nodes(4789, 'udp').what}") == "4789/udp"


@given(st.text(min_size=1), st.integers(-1, 255))
def test_nothing_that_a_program_printed_changes_what_is_left(printed: str, code: int) -> None:
    assert earlier.without_output(f'it failed; it wrote "{printed}"') == "it failed."
    for failure in (f"exit code {code}", f"its command exited with code {code}"):
        assert earlier.without_output(f"{failure}: {printed}") == f"{failure}."
