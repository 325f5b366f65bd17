"""A deployment decides by the managers' fields, so it does the same when their messages are reworded."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from cluster.earlier_messages import notable
from cluster.errors import ErrorCode, InvalidArgument
from cluster.states import TaskReason
from cluster.values.stack_label import REVISION, SEEN
from manager.api.workloads import history, plan
from manager.orchestrator.start_first import NoRoom
from manager.planning import proposal
from manager.planning.outcome import Line, Outcome, Place, ServiceOutcome
from manager.planning.sentences import plan_lines as managers_lines
from shoal.cli import progress as display
from shoal.cli.session import Session
from shoal.client.convergence import measure
from shoal.client.engine.requests import Engine
from shoal.client_side.conditions import progress
from shoal.client_side.deploy import NEVER, Deployment, Options
from shoal.client_side.plan_additions import with_paused_kept
from shoal.client_side.rollout import Standing, verdict
from shoal.client_side.run import Choices, Run
from shoal.commands.stacks.rollback import rollback
from shoal.compose.project.loading import load_project
from shoal.compose.syntax.node import ComposeError
from shoal.deploy.result import Result
from shoal.stack.planning import plan_lines
from tests.unit.api.manager import Api, knowing
from tests.unit.stack.compose import stack

SERVICE: Any = {"ID": "1", "Spec": {"Name": "a", "Mode": {"Replicated": {"Replicas": 1}}}}
STEP = """
services:
  step: {image: i}
  app: {image: i, depends_on: {step: {condition: service_completed_successfully}}}
"""
OUTCOME = Outcome(
    services=[
        ServiceOutcome(name="s_a", action="keep", kept=1),
        ServiceOutcome(name="s_b", action="update", replaced=[Place(slot=1)]),
        ServiceOutcome(name="s_bb", action="create"),
    ],
    objects=[],
    complete=False,
)


def engine_of(api: Api) -> Engine:
    return Engine(f"tcp://127.0.0.1:{api.client.port}")


def test_an_older_managers_sentences_get_the_topics_of_todays() -> None:
    for outcome in (OUTCOME, Outcome(services=[], objects=[], complete=True)):
        lines = managers_lines(outcome)
        guessed = plan_lines({"Sentences": [line.text for line in lines]})
        assert [tuple(line.values()) for line in guessed] == [(e.text, e.topic, e.service) for e in lines]


def test_a_paused_service_loses_its_lines_whatever_they_say() -> None:
    lines = [
        {"Text": f"<{e.service}>", "Topic": e.topic, "Service": e.service} for e in managers_lines(OUTCOME)
    ]
    answer: Any = {
        "Objects": [],
        "Services": [{"Name": "s_b", "Action": "update", "Changes": []}],
        "Lines": lines,
    }
    paused = "Service s_b has a paused update, which stays paused until the service changes."
    assert with_paused_kept(answer, ["s_b"])["Sentences"] == ["<s_a>", "<s_bb>", "<>", paused]


async def test_the_plan_leaves_out_what_stays(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = [Line(text=f"<{topic}>", topic=topic) for topic in ("stays", "service", "nothing", "other")]
    monkeypatch.setattr(plan, "plan_lines", lambda outcome: lines)
    (tmp_path / "compose.yml").write_text("services: {a: {image: i}}")
    project, result = load_project(tmp_path, name="s", environ={}), Result()
    choices = Choices(False, True, False, True, False, False, NEVER, 1)
    await asyncio.to_thread(Run(engine_of(api), project, choices, result, print).deploy)
    assert result.plan == ["<service>", "<other>"]


def reworded_no_room() -> NoRoom:
    error = NoRoom("")
    error.args, error.cause = ("<cause>. <advice>",), "<cause>"
    return error


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (reworded_no_room, r"<cause>\. Update with stop-first \(deploy.update_config.order: stop-first\)"),
        (
            lambda: InvalidArgument("<mode>").coded(ErrorCode.WRONG_MODE),
            "<mode>, and this one is a job because",
        ),
        (lambda: InvalidArgument("for services only"), r"\A(?!(?s:.*)is a job)(?s:.*)for services only"),
    ],
)
async def test_a_refusal_is_explained_by_its_code(
    api: Api, monkeypatch: pytest.MonkeyPatch, error: Callable[[], Exception], told: str
) -> None:
    def refuse() -> None:
        raise error()

    monkeypatch.setattr(proposal, "_writes", lambda *_, **__: [("service", "s_step", refuse)])
    with pytest.raises(ComposeError, match=told):
        await asyncio.to_thread(Deployment(engine_of(api), stack(STEP), Options(resolve=NEVER)).check)


async def test_a_rollback_hides_the_records_of_restarts(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await knowing(api)
    real = history.describe_change
    monkeypatch.setattr(history, "describe_change", lambda *change: [each.upper() for each in real(*change)])
    spec = {"Name": "a", "TaskTemplate": {"ContainerSpec": {"Image": "i"}}, "Labels": {"own": "1"}}
    await api.ok("POST", "/services/create", spec)
    version = (await api.ok("GET", "/services/a"))["Version"]["Index"]
    await api.ok(
        "POST", f"/services/a/update?version={version}", spec | {"Labels": {"own": "2", REVISION: "9"}}
    )
    session = Session()
    session.engine = engine_of(api)
    done = await asyncio.to_thread(
        CliRunner().invoke, rollback, ["a", "--to", str(version), "--dry-run"], obj=session
    )
    assert "LABELS.OWN" in done.output
    assert REVISION.upper() not in done.output


@pytest.mark.parametrize(
    ("state", "reason"), [("running", TaskReason.AWAITED), ("complete", TaskReason.NEVER_HEALTHY)]
)
def test_a_tasks_reason_keeps_it_from_counting_as_healthy(state: str, reason: str) -> None:
    task: Any = {"Slot": 1, "Status": {"State": state, "Message": "<reworded>"}}
    assert progress("service_healthy", SERVICE, [task]).met
    task["Status"]["Reason"] = reason
    assert not progress("service_healthy", SERVICE, [task]).met


def test_a_task_that_waits_for_a_dependency_has_not_failed() -> None:
    task: Any = {
        "Slot": 1,
        "Status": {"State": "pending", "Err": "<reworded>", "Reason": TaskReason.DEPENDENCY},
    }
    assert list(display._news(measure(SERVICE, [task], {}), [""]))[1:] == ["a task <reworded>"]


def test_a_rollbacks_cause_is_told_whole() -> None:
    update = {"State": "rollback_completed", "Message": "because of this: <message>", "Cause": "<cause>"}
    _, told = verdict({"a": Standing(SERVICE | {"UpdateStatus": update}, [], {})})
    assert told == "service a was rolled back to its previous version: <cause>"


def test_an_older_managers_records_of_restarts_are_known_by_their_labels() -> None:
    lines = [f"Labels.{label}: 1 → 2" for label in (REVISION, f"{SEEN}db", "own")]
    assert notable(lines) == lines[2:]
