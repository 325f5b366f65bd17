"""/shoal/volumes, and where else a manager shows a failover."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import ReplicatedVolume, Service, Task, TaskStatus, VolumeCopy
from cluster.objects.replicated_volume import Mirror
from cluster.rbac import CALLER, Caller, UserRole
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState
from manager.core import Core
from manager.health import ClusterHealth, Quorum
from tests.fakes.clock import ManualClock
from tests.unit.api.manager import Api
from tests.unit.api.replicated import FAILOVER, SPAN, change, host, mount, with_mounts

ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("shop",)).header()}
BOB = {CALLER: Caller("bob", UserRole.DEPLOYER, ("bank",)).header()}
OLGA = {CALLER: Caller("olga", UserRole.OPERATOR).header()}
PATH = "/shoal/volumes/shop_db"


async def shop(api: Api, owner: NodeState = NodeState.READY, **changes: Any) -> None:
    """The service shop_db runs on host2, and host3 has a copy of its volume from ten seconds ago."""
    await host(api, 2, state=owner)
    await host(api, 3)
    id = (await api.ok("POST", "/services/create", with_mounts("shop_db", mount("shop_db"))))["ID"]
    service, now = api.manager.store.view().get(Service, id), api.manager.clock.now()
    assert service is not None
    task = Task(
        id="t",
        service_id=id,
        service_name="shop_db",
        spec=service.spec.task_template,
        spec_version=service.spec_version,
        slot=1,
        node_id="n2",
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=TaskState.RUNNING),
        running_at=now,
    )
    copies = (VolumeCopy(node_id="n3", at=now - 10 * SECOND),)
    volume = ReplicatedVolume(id="shop_db", node_id="n2", task_id="t", every=60 * SECOND, copies=copies)
    await api.put(task, replace(volume, **changes))


async def test_a_volume_is_shown_with_its_copies(api: Api) -> None:
    await shop(api, size=9, receivers=("n3", "founder"), errors={"founder": "no space left"})
    await api.put(ReplicatedVolume(id="gone", removed=True))
    (listed,) = await api.ok("GET", "/shoal/volumes")
    assert (listed["Node"], listed["Size"], listed["Services"]) == ("host2", 9, ["shop_db"])
    whole, failing = (await api.ok("GET", PATH))["Copies"]
    assert (whole["Node"], failing["Age"], failing["Error"]) == ("host3", None, "no space left")
    assert 10 * SECOND <= whole["Age"] < 60 * SECOND
    assert (await api("GET", "/shoal/volumes/gone"))[0] == 404


async def test_a_sync_volume_is_shown_with_its_secondary(api: Api) -> None:
    await shop(api, sync=Mirror(size=400, minor=1, rebuild_after=SECOND, secondary="n3", to_copy=100))
    shown = await api.ok("GET", PATH)
    assert (shown["Replication"], shown["Sync"]["State"], shown["Sync"]["Percent"]) == ("sync", "syncing", 75)
    assert [(each["Node"], each["Age"]) for each in shown["Copies"]] == [("host3", None)]


async def test_a_failover_to_a_secondary_in_sync_reports_no_loss(api: Api) -> None:
    sync = Mirror(size=400, minor=1, rebuild_after=SECOND, secondary="n3", in_sync=True, unusable=("n2",))
    await shop(api, sync=sync)
    done = await api.ok("POST", f"{PATH}/failover", {})
    assert done["Lossless"]
    assert done["Message"].endswith("to host3: no synced write is missing")


async def test_users_of_single_stacks_see_their_own_and_change_none(api: Api) -> None:
    await shop(api, failovers=(FAILOVER,))
    assert [each["Name"] for each in await api.ok("GET", "/shoal/volumes", **ANN)] == ["shop_db"]
    assert await api.ok("GET", "/shoal/volumes", **BOB) == []
    assert (await api("GET", PATH, **BOB))[0] == 404
    assert "shop_db" not in str(await api.ok("GET", "/shoal/overview", **BOB))
    for action in ("failover", "acknowledge"):
        assert (await api("POST", f"{PATH}/{action}", {}, **ANN))[0] == 403


async def test_a_failover_by_hand_is_told_and_recorded(api: Api) -> None:
    await shop(api, owner=NodeState.DOWN)
    assert (await api("POST", f"{PATH}/failover", {"Node": "host3"}, **OLGA))[0] == 400
    assert (await api("POST", f"{PATH}/failover", {"Node": "host9", "Force": True}, **OLGA))[0] == 404
    done = await api.ok("POST", f"{PATH}/failover", {"Node": "host3", "Force": True}, **OLGA)
    assert (done["From"], done["To"], done["By"]) == ("host2", "host3", "olga")
    assert (await api.ok("GET", PATH))["Node"] == "host3"
    record = (await api.ok("GET", "/shoal/audit"))[-1]
    assert (record["User"], record["Differences"]) == ("olga", [done["Message"]])


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_an_illegal_change_is_a_problem_until_it_is_acknowledged(api: Api, is_deleted: bool) -> None:
    await shop(api)
    store = api.manager.store
    store.checkers = Core("m1", "127.0.0.1:2377", ManualClock(), api.manager.rng).store.checkers
    await change(api, "shop_db", size=7)
    assert "illegal" not in str(await api.ok("GET", "/shoal/overview"))

    if is_deleted:
        await store.update(lambda tx: tx.delete(ReplicatedVolume, "shop_db"))
    else:
        await change(api, "shop_db", node_id="another")
    assert "shoal volume acknowledge shop_db" in str(await api.ok("GET", "/shoal/overview"))
    assert "illegal" not in str(await api.ok("GET", "/shoal/overview", **BOB))

    assert "illegal state change" in (await api.ok("POST", f"{PATH}/acknowledge"))["IllegalChange"]
    assert "shoal volume acknowledge" not in str(await api.ok("GET", "/shoal/overview"))


async def test_ten_acknowledged_failovers_are_kept(api: Api) -> None:
    earlier = (replace(FAILOVER, generation=-each, acknowledged_at=1) for each in range(10))
    await shop(api, failovers=(*earlier, FAILOVER))
    (marked,) = (await api.ok("POST", f"{PATH}/acknowledge", **OLGA))["Failovers"]
    kept = (await api.ok("GET", PATH))["Failovers"]
    assert (len(kept), kept[-1], marked["AcknowledgedBy"]) == (10, marked, "olga")
    index = api.index
    assert await api.ok("POST", f"{PATH}/acknowledge", **OLGA) == {"Failovers": []}
    assert api.index == index


@pytest.mark.parametrize(
    ("path", "well"),
    [
        ("/shoal/overview", ""),
        ("/shoal/services/shop_db/explain", "matches its spec"),
        ("/shoal/tasks/t/explain", "as it should"),
        ("/shoal/cluster/health", "healthy"),
    ],
)
async def test_a_failover_shows_until_it_is_acknowledged(
    api: Api, monkeypatch: pytest.MonkeyPatch, path: str, well: str
) -> None:
    async def health() -> ClusterHealth:
        quorum = Quorum(managers=1, needed=1, answering=1, may_fail=0)
        return ClusterHealth(status="healthy", leader="", quorum=quorum, managers=[], problems=[], advice=[])

    monkeypatch.setattr(api.manager, "cluster_health", health, raising=False)
    await shop(api)
    await change(api, "shop_db", failovers=(FAILOVER,))
    told = str(await api.ok("GET", path))
    assert SPAN in told
    assert "shoal volume acknowledge shop_db" in told
    assert not well or well not in told
    await api.ok("POST", f"{PATH}/acknowledge")
    told = str(await api.ok("GET", path))
    assert SPAN not in told
    assert well in told
