"""A deployment has its stack's failed certificates tried again."""

from msgspec.structs import replace

from cluster.objects.acme import AcmeName, AcmeState
from cluster.seams import SECOND
from tests.unit.deployments.live import Live, service

HOUR = 3600 * SECOND


async def test_even_without_a_change_and_only_for_its_own_names(live: Live) -> None:
    web = service("web")
    route = {"shoal.http.host": "shop.example", "shoal.http.port": "80", "shoal.http.tls": "acme"}
    web["Spec"].setdefault("Labels", {}).update(route)
    await live.deploy(web)
    now = live.clock.now()
    names = tuple(
        AcmeName(host=host, failures=10, failed_at=now - HOUR, retry_at=now + 5 * HOUR)
        for host in ("other.example", "shop.example")
    )
    await live.store.update(lambda tx: tx.update(replace(tx.cluster(), acme_state=AcmeState(names=names))))
    assert (await live.post(web))["Unchanged"]
    assert [each.host for each in live.view.cluster().acme_state.names if each.retry_at <= now] == [
        "shop.example"
    ]
