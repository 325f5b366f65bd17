"""Deployments and rollbacks stop waiting when it is pointless, and say why."""

from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from cluster.errors import NotFound, ShoalError
from cluster.extensions.depends_on import COMPLETED
from shoal.cli.progress import wait_for_services
from shoal.cli.session import ProjectChoice, Session
from shoal.client_side.waiting import Waiter
from shoal.commands.stacks.rollback import rollback
from shoal.commands.top.screen import _why


def engine(mode: str, **explained: Any) -> Mock:
    """An engine with the service `s`, which has no tasks."""
    answers = {
        "/services": [{"ID": "s", "Spec": {"Name": "migrate", "Mode": {mode: {}}}}],
        "/tasks": [],
        "/nodes": [],
        "/shoal/services/s/explain": explained,
        "/shoal/services/s/readiness": None,
    }
    return Mock(get=lambda path, **query: answers[path])


@pytest.mark.parametrize("no_node", [True, False])
def test_a_global_step_without_tasks_has_a_cause(no_node: bool) -> None:
    asked = engine("GlobalJob", Why=["Node a: no task: it is drained."], NoNode=no_node)
    now = Waiter(asked, 0, 0, print).progress("migrate", "s", COMPLETED)
    assert (now.hopeless, now.text) == (no_node, "0 of 1 task completed. Node a: no task: it is drained")


def test_a_removed_step_is_named() -> None:
    gone = Mock(get=Mock(side_effect=NotFound("service s not found")))
    with pytest.raises(ShoalError, match="service migrate was removed while"):
        Waiter(gone, 0, 0, print).progress("migrate", "s", COMPLETED)
    with pytest.raises(ShoalError, match="service migrate was removed while"):
        wait_for_services(gone, {"migrate": "s"}, quiet=True)


def roll_back(*flags: str, **planned: Any) -> Result:
    asked = engine("ReplicatedJob")
    answer = {"Version": 1, "Time": "2026-01-01T00:00:00Z", "Changes": [], "Sentences": [], "Lost": []}
    asked.post.return_value = {**answer, "Undo": 2, "Services": {"migrate": "s"}, **planned}
    asked.request.return_value = asked.post.return_value
    session = Mock(spec=Session, engine=asked, project=ProjectChoice(), allow_empty_volumes=False)
    return CliRunner().invoke(rollback, ["--stack=shop", "--to=1", "--yes", *flags], obj=session)


def test_the_wait_of_a_rollback_times_out() -> None:
    change = {"Action": "update", "Kind": "service", "Name": "migrate", "Differences": []}
    assert "waited 0 s" in str(roll_back("--wait", "--timeout=0", Changes=[change]).exception)
    assert "--timeout requires --wait" in str(roll_back("--timeout=0").exception)


def test_a_repeated_rollback_names_the_failed_step() -> None:
    told = roll_back(FailedSteps=["migrate has failed"])
    assert told.exit_code == 0
    assert "migrate has failed" in told.output
    assert "migrate has failed" in str(roll_back("--wait", FailedSteps=["migrate has failed"]).exception)


@pytest.mark.parametrize(("update", "shown"), [("completed", ""), ("updating", "updating")])
def test_top_gives_no_reason_for_a_step_that_is_fine(update: str, shown: str) -> None:
    assert _why({"Why": [], "Update": update}) == shown


def test_a_failed_step_is_no_mistake_of_the_command_line() -> None:
    assert type(roll_back("--wait", FailedSteps=["migrate has failed"]).exception) is ShoalError


def test_a_rollback_shows_no_internal_labels() -> None:
    differences = ["label io.shoal.stack.revision: 2 -> 1", "image: b -> a"]
    change = {"Action": "update", "Kind": "service", "Name": "migrate", "Differences": differences}
    shown = roll_back("--dry-run", Changes=[change]).output
    assert "io.shoal" not in shown
    assert "image: b -> a" in shown
