"""Certificates of names that are gone are deleted late, and DNS that is set late is noticed soon."""

import base64
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Secret, Service
from cluster.objects.acme import AcmeName, AcmeOrder, AcmeState
from cluster.rbac import DIRECTORY
from cluster.spec import ContainerSpec, SecretReference, SecretSpec, ServiceSpec, TaskSpec
from cluster.values.acme import DIRECTORIES
from manager.acme import controller, limits, records
from manager.acme.errors import Refused
from manager.acme.leftovers import GRACE
from tests.support.certificates import certificate
from tests.unit.acme.world import HOUR, World

MINUTE, DAY = HOUR // 60, 24 * HOUR
HOST = "a.example"


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(controller, "PERIOD", MINUTE)  # days of the real period would take long
    world = World()
    await world.store.update(lambda tx: tx.create(Cluster(id="c")))
    await world.join()
    await world.lead()
    yield world
    await world.stop()


@pytest.fixture
async def removed(world: World, monkeypatch: pytest.MonkeyPatch) -> World:
    """A service has got a certificate for three hours, and is gone."""
    await world.serve("one", HOST)
    await world.clock.advance(5 * MINUTE)
    await world.store.update(lambda tx: tx.delete(Service, "one"))
    monkeypatch.setattr(controller, "PERIOD", HOUR)
    return world


async def put(world: World, name: str, host: str, labels: dict[str, str], also: tuple[str, ...] = ()) -> None:
    pem = certificate(host, world.clock.now() - 2 * DAY, also=also)
    spec = SecretSpec(name=name, labels=labels, data=base64.b64encode(pem.encode()).decode())
    await world.store.update(lambda tx: tx.create(Secret(id=name, spec=spec)))


async def test_neither_clocks_nor_leaders_change_when_it_goes(removed: World) -> None:
    for _ in range(7):
        removed.clock.jump(365 * DAY)
        await removed.lead()
        await removed.clock.advance(DAY - HOUR)
    assert removed.secrets()
    await removed.clock.advance(8 * HOUR)
    assert not removed.secrets()
    assert removed.store.view().cluster().acme_state.leftover_ages == {}


async def test_a_name_that_returns_finds_its_valid_certificate(removed: World) -> None:
    before = removed.secrets()
    removed.clock.jump(-2 * GRACE)
    await removed.clock.advance(GRACE - DAY)
    await removed.serve("one", HOST)
    await removed.clock.advance(3 * HOUR)
    assert (removed.secrets(), removed.authority.orders) == (before, {HOST: 1})


async def test_a_valid_certificate_goes_only_if_it_can_be_ordered_again(removed: World) -> None:
    await put(removed, "acme.own.example", "own.example", {})
    await put(removed, "acme.other.example", "other.example", {DIRECTORY: "https://former.example"})
    updated = {DIRECTORY: removed.authority.directory, "shoal.version": "2"}
    await put(removed, "acme.updated.example", "updated.example", updated)
    staying = removed.secrets().keys() - {f"acme.{HOST}"}
    removed.clock.jump(-2 * GRACE)
    await removed.clock.advance(GRACE + DAY)
    assert removed.secrets().keys() == staying


async def test_only_the_clusters_unused_certificates_go_even_with_acme_off(removed: World) -> None:
    ours = {DIRECTORY: removed.authority.directory}
    removed.authority.directory = ""
    await put(removed, "bought", "b.example", {})
    await put(removed, "acme.com", "acme.com", {})
    await put(removed, "acme.labelled.example", "labelled.example", {"owner": "ann"})
    await put(removed, "acme.two.example", "two.example", ours, also=("www.two.example",))
    await put(removed, "acme._.apps.example", "*.apps.example", ours)
    await put(removed, "acme.mail.example", "mail.example", ours)
    staying = removed.secrets().keys() - {f"acme.{HOST}"}
    for number in range(30):  # as the migration labels those of an unknown authority
        await put(removed, f"acme.pr{number}.example", f"pr{number}.example", {DIRECTORY: ""})
    await removed.serve("web", "web.apps.example", tls="acme._.apps.example")
    container = ContainerSpec(image="mail", secrets=[SecretReference(secret_id="acme.mail.example")])
    mail = Service(id="mail", spec=ServiceSpec(name="mail", task_template=TaskSpec(container_spec=container)))
    await removed.store.update(lambda tx: tx.create(mail))
    await removed.clock.advance(GRACE + 6 * HOUR)
    assert removed.secrets().keys() == staying


@pytest.mark.parametrize("before", [set(), {"192.0.2.1", "2001:db8::1"}], ids=["none", "a wrong AAAA"])
async def test_a_late_dns_record_is_noticed_also_by_the_next_leader(world: World, before: set[str]) -> None:
    authority = world.authority
    authority.trouble, authority.records[HOST] = Refused("not there"), before
    await world.serve("one", HOST)
    await world.clock.advance(10 * HOUR)
    for answer in (None, before):  # an outage of the resolver is no change
        authority.records[HOST] = answer
        await world.clock.advance(3 * MINUTE)
    assert authority.asked[HOST] == 9
    authority.records[HOST] = {"192.0.2.1"}
    await world.lead()
    await world.clock.advance(2 * MINUTE)
    assert authority.asked[HOST] == 10
    authority.trouble = None  # the authority sees the record only now
    await world.clock.advance(10 * MINUTE)
    assert world.secrets()


def test_endless_early_retries_keep_within_lets_encrypts_limits() -> None:
    name, times = AcmeName(host=HOST), [0]
    while times[-1] < 1000 * DAY:
        state = AcmeState(directory=DIRECTORIES["letsencrypt"], names=(replace(name, order=AcmeOrder()),))
        state = records.failed(state, HOST, Refused("no"), "no", times[-1])
        (name,) = records.retried_early(state, {HOST}).names
        times.append(limits.next_attempt(name))
    for count, at in enumerate(times, 1):
        assert count <= min(5 + at // (12 * MINUTE), 1152 + at // DAY)
