"""A deployment decides by the managers' fields, so it does the same when their messages are reworded."""

import asyncio
from typing import Any

import pytest
from click.testing import CliRunner

from cluster.states import TaskReason
from cluster.values.stack_label import REVISION
from manager.api.workloads import history
from shoal.cli import progress as display
from shoal.cli.session import Session
from shoal.client.convergence import measure
from shoal.client.engine.requests import Engine
from shoal.commands.stacks.rollback import rollback
from tests.unit.api.manager import Api

SERVICE: Any = {"ID": "1", "Spec": {"Name": "a", "Mode": {"Replicated": {"Replicas": 1}}}}


def engine_of(api: Api) -> Engine:
    return Engine(f"tcp://127.0.0.1:{api.client.port}")


async def test_a_rollback_hides_the_records_of_restarts(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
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


def test_a_task_that_waits_for_a_dependency_has_not_failed() -> None:
    task: Any = {
        "Slot": 1,
        "Status": {"State": "pending", "Err": "<reworded>", "Reason": TaskReason.DEPENDENCY},
    }
    assert list(display._news(measure(SERVICE, [task], {}), [""]))[1:] == ["a task <reworded>"]
