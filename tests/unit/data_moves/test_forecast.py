"""What a drain would do with a node's data."""

from msgspec.structs import replace

from cluster.objects import EngineDescription
from manager.data_moves.targets import forecast
from tests.unit.data_moves.cluster import change, on_host1, stateful
from tests.unit.deployments.live import Live


def outcome(live: Live) -> dict[str, str]:
    return {
        "+".join(sorted({claim.source for claim in each.claims})): each.target.id
        if each.target
        else each.obstacle
        for each in forecast(live.view, "host1")
    }


async def test_data_that_tasks_tie_together_has_one_target_or_one_reason() -> None:
    pinned = {"Placement": {"Constraints": ["node.hostname==host1"]}}
    services = (
        stateful("a", "shop_a", "shop_b"),
        stateful("b", "shop_b", "shop_c"),
        stateful(
            "reader",
            "shop_c",
            read_only=True,
            Template={"Placement": {"Constraints": ["node.hostname!=host2"]}},
        ),
        stateful("folder", "/srv/db", "shop_d"),
        stateful("pinned", "shop_e", Template=pinned),
    )
    async with on_host1(*services) as live:
        said = outcome(live)
        assert "scheduling constraints are not satisfied on 2 nodes" in said.pop("shop_e")
        assert said == {
            "shop_a+shop_b+shop_c": "host3",
            "/srv/db+shop_d": "/srv/db is a bind-mounted folder, and Shoal moves only volumes",
        }


async def test_a_node_without_rsync_moves_nothing() -> None:
    async with on_host1(stateful("db", "shop_data")) as live:
        bare = EngineDescription()
        await change(live, "host1", lambda n: replace(n, description=replace(n.description, engine=bare)))
        assert outcome(live) == {"shop_data": "rsync is missing on node host1"}
