"""Operators grow and verify sync volumes, and the audit log tells of it."""

from typing import Any

from msgspec.structs import replace

from cluster.objects import ReplicatedVolume
from cluster.objects.replicated_volume import Mirror, Verification
from cluster.rbac import CALLER, Caller, UserRole
from tests.unit.api.manager import Api
from tests.unit.sync_volumes.managers import node

GIB = 1 << 30
ANN = {CALLER: Caller("ann", UserRole.DEPLOYER).header()}
OLGA = {CALLER: Caller("olga", UserRole.OPERATOR).header()}
RESIZE, VERIFY = "/shoal/volumes/db/resize", "/shoal/volumes/db/verify"
REPAIR = "/shoal/volumes/db/repair"
DIFFERED = Verification(asked_at=1, ended_at=2, different=4096)


async def mirrored(api: Api, **changes: Any) -> None:
    fields = {"size": 2 * GIB, "grown": 2 * GIB, "secondary": "b", "in_sync": True, **changes}
    await api.put(ReplicatedVolume(id="db", node_id="a", sync=Mirror(minor=1, rebuild_after=1, **fields)))


async def last_record(api: Api) -> tuple[str, list[str]]:
    record = (await api.ok("GET", "/shoal/audit"))[-1]
    return record["User"], record["Differences"]


async def test_a_volume_grows_and_never_shrinks(api: Api) -> None:
    await mirrored(api)
    assert (await api("POST", RESIZE, {"Size": "3g"}, **ANN))[0] == 403
    assert await api.ok("POST", RESIZE, {"Size": "3g"}, **OLGA) == {"Size": 3 * GIB}
    assert await last_record(api) == ("olga", ["size: 2g → 3g"])
    status, said = await api("POST", RESIZE, {"Size": "2g"})
    assert status == 400
    assert "can't shrink" in said["message"]


async def test_a_size_that_a_node_had_no_room_for_may_be_taken_back(api: Api) -> None:
    await mirrored(api, size=900 * GIB, rooms={"a": 900 * GIB, "b": 2 * GIB})
    assert (await api("POST", RESIZE, {"Size": "1g"}))[0] == 400
    assert await api.ok("POST", RESIZE, {"Size": "9g"}) == {"Size": 9 * GIB}


async def test_one_verification_runs_at_a_time(api: Api) -> None:
    await mirrored(api)
    assert (await api("POST", VERIFY, **ANN))[0] == 403
    assert await api.ok("POST", VERIFY, **OLGA) == await api.ok("POST", VERIFY)
    assert await last_record(api) == ("olga", ["asked to compare its two copies"])


async def test_a_verification_needs_two_copies(api: Api) -> None:
    await mirrored(api, in_sync=False)
    assert (await api("POST", VERIFY))[0] == 409


async def test_a_difference_stays_known_while_the_copies_are_compared_again(api: Api) -> None:
    await mirrored(api, verification=DIFFERED)
    await api.ok("POST", VERIFY)
    assert (await api.ok("GET", "/shoal/volumes/db"))["Sync"]["Verification"]["Different"] == 4096


async def test_a_repair_sets_the_secondary_aside(api: Api) -> None:
    await mirrored(api, verification=DIFFERED)
    assert (await api("POST", REPAIR))[0] == 409  # its nodes are not up
    await api.put(node("a"), node("b"))
    assert (await api("POST", REPAIR, **ANN))[0] == 403
    assert await api.ok("POST", REPAIR, **OLGA) == {"Secondary": node("b").description.hostname}
    user, differences = await last_record(api)
    assert user == "olga"
    assert "differing copy aside" in differences[-1]


async def test_equal_copies_are_not_repaired(api: Api) -> None:
    await mirrored(api, verification=replace(DIFFERED, different=0))
    await api.put(node("a"), node("b"))
    assert (await api("POST", REPAIR))[0] == 409


async def test_an_async_volume_gets_a_size_that_holds_its_data_and_only_grows(api: Api) -> None:
    await api.put(ReplicatedVolume(id="db", node_id="a", size=2 * GIB, storage="image"))
    status, said = await api("POST", RESIZE, {"Size": "1g"})
    assert status == 400
    assert "holds 2g" in said["message"]
    await api.ok("POST", RESIZE, {"Size": "3g"}, **OLGA)
    assert await last_record(api) == ("olga", ["size: none → 3g"])
    assert (await api.ok("GET", "/shoal/volumes/db"))["Capacity"] == 3 * GIB
    status, said = await api("POST", RESIZE, {"Size": "2g"})
    assert status == 400
    assert "can't shrink" in said["message"]


async def test_a_folder_gets_no_size(api: Api) -> None:
    await api.put(ReplicatedVolume(id="db", node_id="a", storage="folder"))
    status, said = await api("POST", RESIZE, {"Size": "1g"})
    assert status == 409
    assert "shoal volume convert db" in said["message"]


async def test_an_async_volume_is_not_verified(api: Api) -> None:
    await api.put(ReplicatedVolume(id="db", node_id="a"))
    for path in (VERIFY, REPAIR):
        status, said = await api("POST", path, {"Size": "1g"})
        assert status == 409
        assert "has replication=async" in said["message"]
