"""Deployments and rollbacks stop waiting when it is pointless, and say why."""

from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from cluster.errors import NotFound, ShoalError
from shoal.cli.progress import wait_for_services
from shoal.cli.session import ProjectChoice, Session
from shoal.commands.stacks.rollback import rollback
from shoal.commands.top.screen import _why


def engine(mode: str) -> Mock:
    """An engine with the service `s`, which has no tasks."""
    answers = {
        "/services": [{"ID": "s", "Spec": {"Name": "migrate", "Mode": {mode: {}}}}],
        "/tasks": [],
        "/nodes": [],
        "/shoal/services/s/readiness": None,
    }
    return Mock(get=lambda path, **query: answers[path])


def test_a_removed_step_is_named() -> None:
    gone = Mock(get=Mock(side_effect=NotFound("service s not found")))
    with pytest.raises(ShoalError, match="service migrate was removed while"):
        wait_for_services(gone, {"migrate": "s"}, quiet=True)


def roll_back(*flags: str, **planned: Any) -> Result:
    asked = engine("ReplicatedJob")
    answer = {"Version": 1, "Time": "2026-01-01T00:00:00Z", "Changes": [], "Sentences": [], "Lost": []}
    answer |= {"Steps": [], "FailedSteps": []}
    asked.post.return_value = {**answer, "Undo": 2, "Services": {"migrate": "s"}, **planned}
    asked.request.return_value = asked.post.return_value
    session = Mock(spec=Session, engine=asked, project=ProjectChoice(), allow_empty_volumes=False)
    return CliRunner().invoke(rollback, ["--stack=shop", "--to=1", "--yes", *flags], obj=session)


def test_the_wait_of_a_rollback_times_out() -> None:
    change = {"Action": "update", "Kind": "service", "Name": "migrate", "Differences": [], "Notable": []}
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
