"""A stack's job keeps a run that a newer one stops."""

from unittest.mock import Mock

import pytest

from cluster.objects import JobStatus
from cluster.states import TaskState
from cluster.values.stack_label import STACK
from manager.orchestrator.jobs.job import remove_earlier


@pytest.mark.parametrize(("labels", "end"), [({STACK: "s"}, TaskState.SHUTDOWN), ({}, TaskState.REMOVE)])
def test_a_stopped_run_is_history_in_a_stack(labels: dict[str, str], end: TaskState) -> None:
    task = Mock(job_iteration=0, desired_state=TaskState.COMPLETE, status=Mock(state=TaskState.RUNNING))
    service = Mock(spec=None, job_status=JobStatus(job_iteration=1))
    service.spec = Mock(labels=labels)
    plan = Mock()
    remove_earlier(plan, Mock(service=service, tasks=[task]))
    assert plan.do.call_args.args[0].state is end
