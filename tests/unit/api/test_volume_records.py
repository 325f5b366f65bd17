"""A failover is an event and a record of the audit log; a routine copy is neither."""

import pytest
from msgspec.structs import replace

from cluster.objects import ReplicatedVolume, VolumeCopy
from cluster.objects.replicated_volume import SetAside
from cluster.rbac import CALLER, Caller, UserRole
from cluster.values.stack_label import STACK
from manager.rbac import record_own
from manager.store import Transaction
from tests.unit.api.event_stream import opened
from tests.unit.api.manager import Api
from tests.unit.api.replicated import FAILOVER, NOON, SPAN, change, mount, with_mounts

ANN = {CALLER: Caller("ann", UserRole.DEPLOYER, ("shop",)).header()}
ACKNOWLEDGED = replace(FAILOVER, acknowledged_at=NOON, acknowledged_by="olga")


async def test_events_tell_a_failover_and_its_acknowledgement_only(api: Api) -> None:
    async with opened(api, filters={"type": ["volume"], "volume": ["db"]}) as stream:
        await api.put(ReplicatedVolume(id="db", node_id="n1"))
        await change(api, "db", copies=(VolumeCopy(node_id="n2", at=NOON),))
        await change(api, "db", failovers=(FAILOVER,))
        await change(api, "db", size=5)
        await change(api, "db", failovers=(ACKNOWLEDGED,))
        first, second = await stream.next(), await stream.next()
    assert (first["Action"], first["Actor"]["ID"], second["Action"]) == ("failover", "db", "acknowledge")
    told = first["Actor"]["Attributes"]
    assert (told["missing.from"], told["missing.until"]) == ("2026-01-02T12:00:00Z", "2026-01-02T12:05:42Z")
    assert (told["node.old"], told["node.new"], told["missing.seconds"]) == ("host1", "host2", "342.000")
    assert second["Actor"]["Attributes"]["user"] == "olga"


async def test_a_user_of_one_stack_hears_of_its_volumes_only(api: Api) -> None:
    await api.put(ReplicatedVolume(id="bank_db"), ReplicatedVolume(id="shop_db", labels=((STACK, "shop"),)))
    async with api.client.get("/events", headers=ANN) as answer:
        await change(api, "bank_db", failovers=(FAILOVER,))
        await change(api, "shop_db", failovers=(FAILOVER,))
        assert b'"shop_db"' in await answer.content.readline()


async def test_the_audit_log_has_what_happens_to_the_data(api: Api) -> None:
    await api.put(ReplicatedVolume(id="db", node_id="n1"))
    await change(api, "db", copies=(VolumeCopy(node_id="n2", at=NOON),))
    await change(api, "db", failovers=(FAILOVER,))
    await change(api, "db", set_aside=(SetAside(id="a1", reason="overtaken"),))
    await change(api, "db", failovers=(ACKNOWLEDGED,))
    await change(api, "db", set_aside=())
    await change(api, "db", removed=True)

    def delete(tx: Transaction) -> None:
        old = tx.get(ReplicatedVolume, "db")
        assert old is not None
        tx.delete(ReplicatedVolume, "db")
        record_own(tx, old, None)

    await api.manager.store.update(delete)
    records = await api.ok("GET", "/shoal/audit")
    assert {(each["Kind"], each["Name"]) for each in records} == {("volume", "db")}
    assert [each["Action"] for each in records] == ["update"] * 4 + ["remove"]
    failover, aside, acknowledged, deleted, _ = ("; ".join(each["Differences"]) for each in records)
    assert failover.startswith("failed over from host1 to the copy on host2")
    assert SPAN in failover
    assert acknowledged == f"acknowledged that it {failover}"
    assert (aside, deleted) == ("data set aside as a1 (overtaken)", "data a1 is no longer set aside")


async def test_a_rollback_passes_over_a_failover(api: Api) -> None:
    await api.service("first")
    version = api.index
    await api.put(ReplicatedVolume(id="db", node_id="n1"))
    await change(api, "db", failovers=(FAILOVER,))
    await api.service("second")
    assert [each["Name"] for each in await api.ok("GET", "/shoal/history")] == ["first", "second"]
    await api.ok("POST", "/shoal/rollback", {"To": str(version), "All": True})
    assert [each["Spec"]["Name"] for each in await api.ok("GET", "/services")] == ["first"]
    volume = api.manager.store.view().get(ReplicatedVolume, "db")
    assert volume is not None
    assert volume.failovers == (FAILOVER,)


@pytest.mark.parametrize(
    ("given", "status"),
    [
        (mount("shop_db", copies="2", every="30s"), 201),
        (mount("bank_db", copies="2"), 403),
        (mount("shop_db", "local", type="none", o="bind", device="/srv"), 403),
        (mount("shop_db", type="none", o="bind", device="/srv"), 400),
    ],
)
async def test_a_deployer_has_the_options_of_the_driver(api: Api, given: dict[str, str], status: int) -> None:
    assert (await api("POST", "/services/create", with_mounts("shop_db", given), **ANN))[0] == status
