"""A deployment ends in time, and says why, while a controller fails for its stack."""

import pytest

from manager.controller.board import Board
from manager.deployments import decide
from manager.deployments.controller import Deployer
from manager.deployments.judging import survey
from manager.orchestrator.orchestrator import Orchestrator
from tests.unit.deployments.live import CI, PATH, Live, service


def bug(*_: object) -> None:
    raise KeyError("planted")


@pytest.fixture(autouse=True)
async def tolerant_leader(live: Live) -> None:
    live.api.manager.board = Board(lambda *_: None)
    await live.elect(live.api.manager.board)


async def test_the_team_is_told_and_the_timeout_holds(live, monkeypatch):
    monkeypatch.setattr(Deployer, "decide", bug)
    release = await live.post(service("web"), Timeout=10)
    await live.run(3)
    assert "planted" in (await live.api.ok("GET", f"{PATH}/1"))["Fault"]
    (problem,) = await live.api.ok("GET", "/shoal/problems?kind=controller-fails", **CI)
    assert problem["Stack"] == "shop"
    ended = await live.ended(release, 12)
    assert ended["Status"] == "failed"
    assert "planted" in ended["Message"]


async def test_a_failure_that_passes_ends_nothing(live, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Deployer, "decide", bug)
        release = await live.post(service("web", "slow", port=80))
        await live.run(3)
    await live.run(12)
    assert not (await live.api.ok("GET", f"{PATH}/1"))["Fault"]
    assert (await live.ended(release))["Status"] == "deployed"


async def test_a_failing_rollout_is_rolled_back(live, monkeypatch):
    await live.deploy(service("web", port=80))
    release = await live.post(service("web", "deaf", port=80), Timeout=10)
    await live.run(3)
    monkeypatch.setattr(decide._Decision, "roll_out", bug)
    assert (await live.ended(release, 40))["Status"] == "rolled-back"
    assert live.service("web").spec.task_template.image == "v1"


@pytest.mark.parametrize(("controller", "status"), [(Deployer, "failed"), (Orchestrator, "cancelled")])
async def test_a_cancellation_ends_while_a_controller_fails(live, monkeypatch, controller, status):
    await live.deploy(service("web", port=80))
    release = await live.post(service("web", "deaf", port=80))
    await live.run(3)
    monkeypatch.setattr(controller, "decide", bug)
    await live.api.ok("POST", f"{PATH}/2/cancel")
    ended = await live.ended(release, 40)
    assert ended["Status"] == status


async def test_a_bug_that_the_report_shares_lets_clients_follow_and_cancel(live, monkeypatch):
    monkeypatch.setattr(survey, "_open_stage", bug)
    release = await live.post(service("web"))
    await live.run(3)
    assert "planted" in (await live.api.ok("GET", f"{PATH}/1"))["Fault"]
    await live.api.ok("POST", f"{PATH}/1/cancel")
    assert (await live.ended(release, 40))["Status"] == "cancelled"
