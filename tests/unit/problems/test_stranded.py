"""Workers that can't know their only manager's new address keep their tasks, and health says what to do."""

import pytest
from msgspec.structs import replace

from cluster.objects import Node
from manager.dispatcher.queries.observed import Observed
from manager.dispatcher.registration import mark_down
from manager.failover.awaited import Waiting
from manager.failover.stranded import STRANDED_DELAY, strand_workers
from manager.problems.nodes import why_down
from tests.unit.problems.scene import spec_of


@pytest.mark.parametrize(
    ("was_down", "was_heard", "labels", "delay"),
    [
        (False, False, {}, STRANDED_DELAY),
        (False, False, {"shoal.failover.after": "0"}, 0),
        (True, False, {}, 0),
        (False, True, {}, 0),
    ],
)
async def test_only_a_worker_that_the_move_has_cut_off_is_waited_for(
    scene, was_down, was_heard, labels, delay
):
    for other in list(scene.view.managers())[1:]:
        await scene.change(Node, other.id, manager_status=None)
    if was_down:
        await scene.lose("n2")
    await scene.manager.store.update(strand_workers)
    await scene.manager.store.update(lambda tx: mark_down(tx, "n2", "silent", scene.now, was_heard))
    assert Waiting(replace(spec_of("web"), labels=labels), scene.view.by_id(Node)).delay("n2") == delay
    assert ("shoal swarm join" in why_down(scene.view, scene.get(Node, "n2"), Observed())) != was_heard
