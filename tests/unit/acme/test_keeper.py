"""Certificates for host names: one for each, in time, and with patience where the authority refuses."""

import base64
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from cluster.extensions.http import acme_secret
from cluster.objects import Cluster, Node, Secret, Service
from cluster.objects.ingress import Ingress
from cluster.rbac import DIRECTORY
from cluster.seams import SECOND
from cluster.spec import (
    ContainerSpec,
    EndpointSpec,
    PortConfig,
    SecretReference,
    SecretSpec,
    ServiceSpec,
    TaskSpec,
)
from manager.acme.cleanup import FIRST_DELAY, MAX_AGE, MAX_DELAY
from manager.acme.controller import NO_DIRECTORY, NO_INGRESS, PERIOD
from manager.acme.decide import (
    FIRST_PAUSE,
    MAX_BEGUN,
    MAX_FAILING,
    MAX_PAUSE,
    PAUSE_UNANSWERED,
    Failure,
    RenewalInfo,
)
from manager.acme.errors import Refused, Unanswered
from manager.certificate_status import public_part, statuses
from tests.fakes.clock import ManualClock
from tests.support.certificates import certificate
from tests.unit.acme.fake_authority import Zone
from tests.unit.acme.world import HOUR, SHORTLY, World


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    await world.store.update(lambda tx: tx.create(Cluster(id="c")))
    await world.join()
    await world.lead()
    yield world
    await world.stop()


async def test_each_name_gets_one_certificate(world: World) -> None:
    await world.serve("one", "a.example, b.example")
    await world.serve("two", "b.example")
    await world.serve("plain", "c.example", tls="off")
    await world.clock.advance(SHORTLY)
    assert world.secrets().keys() == {"acme.a.example", "acme.b.example"}
    assert world.authority.asked == {"a.example": 1, "b.example": 1}
    assert world.authority.accounts == 1
    cluster = world.store.view().cluster()
    assert cluster is not None
    assert cluster.acme.thumbprint == "print1"


async def test_it_is_renewed_after_two_thirds_of_its_time(world: World) -> None:
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    first = world.secrets()["acme.a.example"]
    await world.clock.advance(2 * HOUR - 2 * SHORTLY)
    assert world.secrets()["acme.a.example"] == first
    await world.clock.advance(2 * SHORTLY)
    (second,) = world.secrets().values()
    assert second.id != first.id
    assert second.spec.data != first.spec.data


async def test_another_leader_goes_on(world: World) -> None:
    world.authority.trouble = Refused("not yet")
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    world.authority.trouble = None
    await world.lead()
    await world.clock.advance(SHORTLY)
    assert not world.secrets(), "it keeps the pause"
    await world.clock.advance(FIRST_PAUSE)
    assert world.secrets().keys() == {"acme.a.example"}
    assert world.authority.accounts == 1
    await world.lead()
    await world.clock.advance(SHORTLY)
    assert world.authority.asked["a.example"] == 2


async def test_a_name_that_is_refused_keeps_no_other_back(world: World) -> None:
    world.authority.trouble = Refused("no such name")
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    assert world.keeper.reasons.get("a.example") == "the authority gives no certificate: no such name"
    world.authority.trouble = None
    await world.serve("two", "b.example")
    await world.clock.advance(SHORTLY)
    assert world.secrets().keys() == {"acme.b.example"}
    await world.clock.advance(FIRST_PAUSE)
    assert world.secrets().keys() == {"acme.a.example", "acme.b.example"}
    assert not world.keeper.reasons.get("a.example")


@pytest.mark.parametrize("trouble", [Refused("no"), Unanswered("nobody there")])
async def test_it_is_patient(world: World, trouble: Refused) -> None:
    """Authorities bound how many attempts may fail in an hour."""
    world.authority.trouble = trouble
    await world.serve("one", "a.example")
    await world.clock.advance(HOUR)
    answered = not isinstance(trouble, Unanswered)
    assert world.authority.asked["a.example"] == (5 if answered else 10)


@pytest.mark.parametrize("jump", [-HOUR, HOUR], ids=["back", "forward"])
async def test_a_pause_is_as_long_when_the_clock_is_set(world: World, jump: int) -> None:
    world.authority.trouble = Refused("no")
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    world.clock.jump(jump)
    await world.clock.advance(SHORTLY)
    assert world.authority.asked["a.example"] == 1
    await world.clock.advance(FIRST_PAUSE)
    assert world.authority.asked["a.example"] == 2


async def test_a_clock_that_is_ahead_orders_once(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(world.authority, "_clock", ManualClock())
    world.clock.jump(1000 * HOUR)
    await world.serve("one", "a.example")
    await world.clock.advance(4 * SHORTLY)
    assert world.authority.orders == {"a.example": 1}


async def test_what_a_wrong_clock_has_dated_holds_nothing_up(world: World) -> None:
    world.authority.directory = "https://acme-v02.api.letsencrypt.org/directory"
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    good = world.secrets()["acme.a.example"]
    world.authority.trouble = Refused("no")
    world.clock.jump(9000 * HOUR)
    await world.serve("two", "b.example")
    await world.clock.advance(SHORTLY)
    world.authority.trouble = None
    world.clock.jump(-9000 * HOUR)
    await world.clock.advance(SHORTLY)
    assert "acme.b.example" in world.secrets()
    assert world.secrets()["acme.a.example"] == good


def test_pauses_have_a_bound() -> None:
    assert [Failure(times, 0, "").over for times in (1, 2, 3)] == [FIRST_PAUSE * n for n in (1, 2, 4)]
    assert Failure(1, 7, "", answered=False).over == 7 + PAUSE_UNANSWERED
    assert Failure(1000, 0, "").over == MAX_PAUSE


async def test_nobody_is_asked_without_a_directory(world: World) -> None:
    world.authority.directory = ""
    await world.lead()
    await world.serve("one", "a.example")
    await world.clock.advance(HOUR)
    assert not world.authority.asked
    assert not world.authority.accounts
    assert world.keeper.reasons.get("a.example") == NO_DIRECTORY


async def test_no_validation_is_spent_while_no_node_could_answer(world: World) -> None:
    await world.store.update(lambda tx: tx.delete(Node, "n"))
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    assert (world.authority.asked, world.keeper.reasons["a.example"]) == ({}, NO_INGRESS)
    await world.join()
    await world.clock.advance(SHORTLY)
    assert world.secrets().keys() == {"acme.a.example"}


async def test_no_order_is_placed_while_a_service_has_the_http_port(world: World) -> None:
    ports = EndpointSpec(ports=[PortConfig(published_port=80, target_port=80)])
    ingress = Ingress(enabled=True, shared_ports=((80, "old"),))
    await world.store.update(lambda tx: tx.update(replace(tx.cluster(), ingress=ingress)))
    old = Service(id="old", spec=ServiceSpec(name="old", endpoint_spec=ports))
    await world.store.update(lambda tx: tx.create(old))
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    assert world.authority.asked == {}
    await world.store.update(lambda tx: tx.delete(Service, "old"))
    await world.clock.advance(SHORTLY)
    assert world.secrets().keys() == {"acme.a.example"}


async def test_without_an_account_every_name_is_failing_until_there_is_one(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse() -> None:
        raise Refused("no account")

    def states() -> list[str]:
        view = world.store.view()
        return [each.state(world.clock.now()) for each in statuses(view, view.all(Service))]

    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    monkeypatch.setattr(world.authority, "register", refuse)
    world.authority.directory = "https://staging.example/dir"
    await world.serve("two", "b.example")
    await world.clock.advance(SHORTLY)
    await world.store.update(lambda tx: tx.delete(Service, "two"))
    assert states() == ["failing"]
    monkeypatch.undo()
    await world.retry("a.example")
    assert states() == ["valid"]


async def test_services_that_have_the_certificate_get_the_new_one(world: World) -> None:
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    (old,) = world.secrets().values()

    reference = SecretReference(secret_id=old.id, secret_name=old.spec.name)
    template = TaskSpec(container_spec=ContainerSpec(image="mail", secrets=[reference]))
    service = Service(id="mail", spec=ServiceSpec(name="mail", task_template=template))
    await world.store.update(lambda tx: tx.create(service))
    await world.clock.advance(2 * HOUR + SHORTLY)
    mail = world.store.view().get(Service, "mail")
    assert mail is not None
    container = mail.spec.task_template.container_spec
    assert container is not None
    assert container.secrets
    assert container.secrets[0].secret_id == world.secrets()["acme.a.example"].id != old.id


async def test_a_certificate_that_can_not_be_stored_is_not_asked_for_at_once_again(world: World) -> None:
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    reference = SecretReference(secret_id=world.secrets()["acme.a.example"].id)
    template = TaskSpec(container_spec=ContainerSpec(image="web", secrets=[reference]))
    user = Service(id="user", spec=ServiceSpec(name="user", task_template=template))
    in_the_way = Secret(id="other", spec=SecretSpec(name="acme.a.example.1"))
    await world.store.update(lambda tx: [tx.create(user), tx.create(in_the_way)])
    world.clock.jump(2 * HOUR)
    await world.clock.advance(HOUR // 4)
    assert 1 < world.authority.asked["a.example"] <= 6
    assert world.authority.orders["a.example"] == 2
    assert world.keeper.reasons["a.example"].startswith("it can't be stored: secret acme.a.example.1 exists")
    await world.lead()
    await world.store.update(lambda tx: tx.delete(Secret, "other"))
    await world.retry("a.example")
    assert "acme.a.example.1" in world.secrets()
    assert world.authority.orders["a.example"] == 2, "the next leader fetches the same certificate"


async def test_changes_of_leader_bring_no_more_attempts(world: World) -> None:
    world.authority.trouble = Refused("no")
    await world.serve("one", "a.example")
    for _ in range(6):
        await world.clock.advance(SHORTLY)
        await world.lead()
    assert world.authority.asked["a.example"] == 1
    assert world.keeper.reasons["a.example"] == "the authority gives no certificate: no"
    world.authority.trouble = None
    await world.retry("a.example")
    assert world.secrets().keys() == {"acme.a.example"}


@pytest.mark.parametrize("of_account", [False, True])
async def test_retry_after_outlasts_a_leader_and_a_users_retry(world: World, of_account: bool) -> None:
    world.authority.trouble = limited = Refused("too many")
    limited.retry_after, limited.of_account = 300 * SECOND, of_account
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    world.authority.trouble = None
    await world.lead()
    await world.serve("two", "b.example")
    await world.retry("a.example")
    await world.clock.advance(250 * SECOND)
    assert world.secrets().keys() == (set() if of_account else {"acme.b.example"})
    await world.clock.advance(60 * SECOND)
    assert len(world.secrets()) == 2


async def test_lets_encrypt_gets_five_failed_validations_however_often_a_user_retries(world: World) -> None:
    world.authority.directory = "https://acme-v02.api.letsencrypt.org/directory"
    world.authority.trouble = Refused("no")
    await world.serve("one", "a.example")
    for _ in range(9):
        await world.retry("a.example")
        await world.lead()
    assert world.authority.asked["a.example"] == 5


async def test_a_full_disk_brings_no_flood_of_orders(world: World) -> None:
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    await world.serve("two", "b.example")
    world.full_disk = True
    await world.clock.advance(FIRST_PAUSE)
    assert (world.authority.orders["b.example"], world.authority.asked["b.example"]) == (1, 0)
    assert world.keeper.reasons["b.example"].startswith("it can't be stored")
    world.full_disk = False
    await world.clock.advance(SHORTLY)
    assert "acme.b.example" in world.secrets()


async def test_the_next_leader_completes_the_same_order(world: World) -> None:
    world.authority.silent_for = {"a.example"}
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    world.authority.silent_for = set()
    await world.lead()
    await world.clock.advance(SHORTLY)
    assert world.secrets().keys() == {"acme.a.example"}
    assert world.authority.orders["a.example"] == 1


@pytest.mark.parametrize("noted", [True, False], ids=["noted", "of an earlier release"])
@pytest.mark.parametrize(
    ("other", "replaced"), [("https://real/dir", True), ("https://acme-staging/", False)]
)
async def test_another_directory_replaces_the_certificates(
    world: World, other: str, replaced: bool, noted: bool
) -> None:
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    (old,) = world.secrets().values()
    if not noted:
        await world.store.update(lambda tx: tx.update(replace(old, spec=replace(old.spec, labels={}))))
    world.authority.directory = other
    await world.clock.advance(3 * SHORTLY)
    (new,) = world.secrets().values()
    assert ((new.spec.labels or {}).get(DIRECTORY) == other) == replaced
    assert world.authority.replaced == [b""] * (1 + replaced)


async def test_the_authority_may_ask_for_an_early_renewal(world: World) -> None:
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    (old,), now = world.secrets().values(), world.clock.now()
    world.authority.info[public_part(old)] = RenewalInfo(now + 60 * SECOND, now + 90 * SECOND)
    await world.lead()
    await world.clock.advance(59 * SECOND)
    assert world.secrets()["acme.a.example"] == old
    await world.clock.advance(40 * SECOND)
    assert world.authority.replaced == [b"", public_part(old)]


async def test_many_names_are_paced_and_those_that_fail_slowly_hold_up_no_other(world: World) -> None:
    bad = [f"bad{number}.example" for number in range(20)]
    world.authority.trouble = Refused("no")
    await world.serve("bad", ",".join(bad))
    await world.clock.advance(2 * SHORTLY)
    world.authority.trouble, world.authority.silent_for = None, set(bad)
    await world.clock.advance(FIRST_PAUSE + SHORTLY)
    assert world.authority.asked.total() == len(bad) + MAX_FAILING
    for part in range(2):
        await world.serve(f"good{part}", ",".join(f"n{number}.part{part}.example" for number in range(100)))
    await world.clock.advance(10 * PERIOD)
    assert 0 < len(world.secrets()) <= 10 * MAX_BEGUN
    await world.clock.advance(50 * PERIOD)
    assert len(world.secrets()) == 200


async def test_a_wildcard_waits_for_a_way_to_set_dns_records(world: World) -> None:
    await world.serve("one", "*.a.example, a.example")
    await world.clock.advance(SHORTLY)
    assert "needs DNS-01" in world.keeper.reasons["*.a.example"]
    world.authority.dns = Zone()
    await world.clock.advance(SHORTLY)
    assert world.authority.by_dns == {"*.a.example"}
    assert world.secrets().keys() == {"acme.a.example", "acme._.a.example"}


async def test_a_long_name_that_a_service_uses_is_renewed(world: World) -> None:
    host = f"{'a' * 50}.example"
    await world.serve("one", host)
    await world.clock.advance(SHORTLY)
    (old,) = world.secrets().values()
    template = TaskSpec(
        container_spec=ContainerSpec(image="web", secrets=[SecretReference(secret_id=old.id)])
    )
    user = Service(id="user", spec=ServiceSpec(name="user", task_template=template))
    await world.store.update(lambda tx: tx.create(user))
    world.clock.jump(2 * HOUR)
    await world.clock.advance(SHORTLY)
    assert world.secrets()[acme_secret(host)].id != old.id


async def test_a_certificate_for_another_name_is_replaced_at_once(world: World) -> None:
    data = base64.b64encode(certificate("other.example", world.clock.now()).encode()).decode()
    secret = Secret(id="other", spec=SecretSpec(name="acme.a.example", data=data))
    await world.store.update(lambda tx: tx.create(secret))
    await world.serve("one", "a.example")
    await world.clock.advance(3 * SHORTLY)
    assert world.secrets()["acme.a.example"].spec.data != data
    assert world.authority.orders == {"a.example": 1}


async def test_a_lost_order_is_placed_anew_at_once(world: World) -> None:
    world.authority.silent_for = {"a.example"}
    await world.serve("one", "a.example")
    await world.clock.advance(SHORTLY)
    world.authority.silent_for, world.authority.lost = set(), {"a.example"}
    await world.lead()
    await world.clock.advance(SHORTLY)
    assert (list(world.secrets()), world.authority.orders["a.example"]) == (["acme.a.example"], 2)


def noted(world: World) -> list[str]:
    cluster = world.store.view().cluster()
    assert cluster is not None
    return [each.name for each in cluster.acme_state.txt_records]


@pytest.mark.parametrize("directory", ["https://ca/directory", "https://other/dir", ""])
async def test_the_next_leader_deletes_the_record_of_a_name_that_is_gone(
    world: World, directory: str
) -> None:
    world.authority.dns = zone = Zone()
    world.authority.silent_for = {"*.a.example"}
    await world.serve("one", "*.a.example")
    await world.clock.advance(3 * FIRST_DELAY)
    assert zone.names == {"*.a.example"}, "its attempt is under way"
    await world.store.update(lambda tx: tx.delete(Service, "one"))
    await world.serve("two", "b.example", tls="acme" if directory else "off")
    world.authority.directory = directory
    await world.lead()
    await world.clock.advance(FIRST_DELAY + SHORTLY)
    assert (zone.names, noted(world)) == (set(), [])


@pytest.mark.parametrize("mended", [True, False])
async def test_a_cleanup_that_fails_is_tried_again_for_a_week(world: World, mended: bool) -> None:
    world.authority.dns = zone = Zone()
    zone.deletes = False
    await world.serve("one", "*.a.example")
    await world.clock.advance(4 * FIRST_DELAY)
    assert (len(world.secrets()), zone.cleanups, noted(world)) == (1, 3, ["*.a.example"])
    await world.store.update(lambda tx: tx.delete(Service, "one"))
    zone.deletes = mended
    world.clock.jump(0 if mended else MAX_AGE)
    await world.clock.advance(MAX_DELAY // 10)
    assert (bool(zone.names), zone.cleanups, noted(world)) == (not mended, 4, [])
