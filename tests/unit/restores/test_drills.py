"""A drill deletes a set-aside copy only if that copy has an earlier drill's data.

A volume's own data is "new", and the backup's is "old".
"""

from cluster.api.restore import ResumeRequest
from cluster.objects import DataClaim
from manager.deployments.restored.undoable import set_aside_by
from tests.unit.restores.restored_shop import VOLUMES, Cluster

DATA, MORE = VOLUMES


async def test_drills_keep_the_latest_copy_and_the_stacks_own_data(shop: Cluster) -> None:
    for _ in range(4):
        await shop.drill(DATA)
    assert shop.copies_of("data") == ["new", "old"]


async def test_a_volume_that_the_first_drill_left_out_keeps_its_own_data(shop: Cluster) -> None:
    await shop.drill(DATA)
    for _ in range(3):
        await shop.drill(DATA, MORE)
    assert shop.copies_of("more") == ["new", "old"]
    assert shop.copies_of("data") == ["new", "old"]


async def test_each_copy_of_one_drill_says_whose_data_it_has(shop: Cluster) -> None:
    await shop.drill(DATA)
    earlier = set(shop.disk)
    await shop.drill(DATA, MORE)
    drilled, own = (set_aside_by(shop.live.view, name, "host1") for name in sorted(set(shop.disk) - earlier))
    assert "drill" in drilled.title
    assert "drill" not in own.title


async def test_a_volume_that_a_drill_failed_to_write_keeps_its_own_data(shop: Cluster) -> None:
    await shop.drill(DATA, MORE, failing="more")
    (aside,) = (name for name in shop.disk if name.startswith("more-"))
    shop.disk["more"] = shop.disk.pop(aside)  # the write never reached the node
    await shop.restorer.abort(ResumeRequest(), as_is=True)
    for _ in range(3):
        await shop.drill(DATA, MORE)
    assert shop.copies_of("more") == ["new", "old"]


async def test_a_volume_that_was_made_anew_after_a_drill_keeps_its_own_data(shop: Cluster) -> None:
    await shop.drill(DATA)
    shop.disk["data"] = "of the new stack"
    claim = DataClaim(id="shop_db.1:data", service_name="shop_db", slot=1, source="data", node_id="host1")
    await shop.live.api.put(claim)
    for _ in range(4):
        await shop.drill(DATA)
    assert shop.copies_of("data") == ["new", "of the new stack", "old"]


async def test_what_a_production_stack_wrote_after_a_restore_into_it_stays(shop: Cluster) -> None:
    await shop.restore(DATA, source="staging")
    shop.disk["data"] = "a year's orders"
    for _ in range(3):
        await shop.drill(DATA)
    assert shop.copies_of("data") == ["new", "a year's orders", "old"]
