"""`shoal.client` plans, deploys, follows, lists, rolls back and cancels, against the real API."""

import pickle

import pytest

from shoal.client import (
    Client,
    Conflict,
    DeploymentFailed,
    EngineError,
    InvalidArgument,
    NotFound,
    Release,
    TimedOut,
)
from tests.unit.deployments.live import Live, service
from tests.unit.deployments.other_clients import script


def deploy(client: Client, image: str, **more: object) -> Release:
    return client.deploy_stack(
        "shop", {"Services": [service("web", image, port=80)], **more}, resolve_image=False
    )


async def test_a_stack_is_planned_deployed_and_rolled_back(live: Live) -> None:
    def run(client: Client) -> None:
        plan = client.plan_stack("shop", {"Services": [service("web")]}, resolve_image=False)
        assert (plan.lines[-1], plan.refusals, plan.steps[-1].action) == ("+ service shop_web", (), "create")
        *_, last = client.follow_release(deploy(client, "v1", Commit="abc"))
        assert (last.status, last.active, last.steps[-1].progress) == ("deployed", False, "done")
        assert client.wait_for_release(deploy(client, "v1")).unchanged
        client.wait_for_release(deploy(client, "v2"))
        assert any("v2 → v1" in line for line in client.plan_rollback("shop").lines)
        assert client.wait_for_release(client.roll_back_stack("shop")).restores == 1
        listed = client.releases("shop")
        assert [(each.number, each.commit) for each in listed] == [(3, "abc"), (2, ""), (1, "abc")]
        assert listed[0].time > listed[1].time

    await script(live, run)
    assert live.images() == {"web": {"v1"}}


async def test_each_bad_end_has_its_error(live: Live) -> None:
    def run(client: Client) -> None:
        client.wait_for_release(deploy(client, "v1"))
        with pytest.raises(DeploymentFailed) as failure:
            client.wait_for_release(deploy(client, "crash"))
        assert pickle.loads(pickle.dumps(failure.value)).release.status == "rolled-back"
        endless = deploy(client, "deaf", Timeout=86400)
        with pytest.raises(TimedOut):
            client.wait_for_release(endless, timeout=0)
        with pytest.raises(Conflict):
            deploy(client, "v2")
        with pytest.raises(DeploymentFailed, match="cancelled"):
            client.wait_for_release(client.cancel_release(endless))
        with pytest.raises(NotFound):
            client.release("shop", 9)
        with pytest.raises(EngineError, match="Servces"):
            client.deploy_stack("shop", {"Servces": [], "Prune": True})
        with pytest.raises(InvalidArgument):
            client.deploy_stack("shop", {"Services": [service("web")["Spec"]]})
        with pytest.raises(InvalidArgument):
            client.roll_back_stack("shop", 0)
        with pytest.raises(InvalidArgument):
            client.releases("../shop")

    await script(live, run)
    assert live.images() == {"web": {"v1"}}
