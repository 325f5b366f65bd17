"""A real follower plans a restore from a state that is larger than any other request may be."""

import base64
from pathlib import Path

import pytest

from cluster.objects import Config, Service
from cluster.objects.restore import Restore
from cluster.spec import ConfigSpec, ContainerSpec, ServiceSpec, TaskSpec
from cluster.values.stack_label import STACK
from manager.api.app import MAX_BODY
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import StackDefinitions
from manager.store import Transaction, View
from shoal.backup.restoring.planner import ask
from shoal.daemon.manager.proxy import ManagerProxy
from tests.host.manager.managers import Managers

pytestmark = pytest.mark.host

SIZE = 500 << 10
COUNT = 2 * MAX_BODY // SIZE


def large_state() -> View:
    view, labels, data = View.empty(), {STACK: "shop"}, base64.b64encode(bytes(SIZE)).decode()
    task = TaskSpec(container_spec=ContainerSpec(image="web"))
    objects = [
        Service(id="s", spec=ServiceSpec(name="shop_web", labels=labels, task_template=task)),
        *(Config(id=f"c{n}", spec=ConfigSpec(name=f"c{n}", labels=labels, data=data)) for n in range(COUNT)),
    ]
    for each in objects:
        tx = Transaction(view)
        tx.create(each)
        view, _ = tx.commit(view.index + 1, 0)
    return view


async def test_a_follower_plans_from_a_large_state(tmp_path: Path) -> None:
    async with Managers(tmp_path) as managers:
        founder, follower, proxy = await managers.found(), await managers.add(), ManagerProxy()
        status, _ = await founder.request("POST", "/configs/create", {"Name": "c0", "Data": "YQ=="})
        assert status == 201
        question = StackDefinitions(Proposal(Restore(subject="stack shop", backup="b1")), stack="shop")
        proxy.attach(str(follower.root / "m.sock"))
        try:
            definitions = (await ask(proxy, question, Saved({}, {"b1": large_state()}))).definitions
        finally:
            await proxy.detach()
    assert [each.name for each in definitions.configs.values()] == [f"c{n}" for n in range(1, COUNT)]
    assert [each.spec.name for each in definitions.wanted.services] == ["shop_web"]
