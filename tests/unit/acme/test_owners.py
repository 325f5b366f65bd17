"""A name that changes hands gets a new key, and no team can read a key that was made for others."""

from collections.abc import AsyncIterator
from itertools import permutations

import pytest
from msgspec.structs import replace

from cluster.objects import Cluster, Secret, Service
from cluster.objects.ingress import Ingress
from cluster.objects.user import User
from cluster.spec import ContainerSpec, SecretReference, ServiceSpec, TaskSpec
from cluster.values.stack_label import STACK
from manager.acme.errors import Refused
from manager.rbac.visible import may_see
from manager.versions.payloads import kept_labels, used_by
from tests.unit.acme.fake_authority import Zone
from tests.unit.acme.world import HOUR, SHORTLY, World

HOST, NAME = "a.example", "acme.a.example"
TEAMS = ("ann", "bob")


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    await world.store.update(lambda tx: tx.create(Cluster(id="c")))
    await set_teams(world, *TEAMS)
    await world.join()
    await world.lead()
    yield world
    await world.stop()


async def set_teams(world: World, *stacks: str) -> None:
    users = tuple(User(name=each, role="deployer", stacks=(each,)) for each in stacks)
    await world.store.update(lambda tx: tx.update(replace(tx.cluster(), users=users)))


async def hand_to(world: World, stack: str) -> None:
    labels = {"shoal.http.host": HOST, "shoal.http.port": "80", "shoal.http.tls": "acme", STACK: stack}
    if world.store.view().get(Service, "web"):
        await world.store.update(lambda tx: tx.delete(Service, "web"))
    web = Service(id="web", spec=ServiceSpec(name="web", labels=labels))
    await world.store.update(lambda tx: tx.create(web))
    await world.clock.advance(SHORTLY)


async def mount(world: World, stack: str) -> Secret:
    """A service mounts the present version, so that it is kept."""
    secret = world.secrets()[NAME]
    container = ContainerSpec(image="mail", secrets=[SecretReference(secret_id=secret.id, secret_name=NAME)])
    spec = ServiceSpec(name="mail", labels={STACK: stack}, task_template=TaskSpec(container_spec=container))
    await world.store.update(lambda tx: tx.create(Service(id="mail", spec=spec)))
    return secret


def readable(world: World, stack: str) -> set[str]:
    return {each.spec.data for each in world.secrets().values() if may_see(each, (stack,))}


@pytest.mark.parametrize(("before", "after"), [*permutations(("site", *TEAMS), 2), ("", "bob")])
async def test_the_new_owner_never_reads_a_former_key(world: World, before: str, after: str) -> None:
    await hand_to(world, before)
    former = await mount(world, before)
    world.authority.trouble = Refused("not now")
    await hand_to(world, after)
    assert (world.secrets()[NAME].id, readable(world, after)) == (former.id, set())

    world.authority.trouble = None
    await world.retry(HOST)
    new = world.secrets()[NAME].spec.data
    assert world.secrets()[f"{NAME}.1"].spec.data == former.spec.data != new
    assert readable(world, after) == ({new} if after in TEAMS else set())
    assert new not in readable(world, before)
    await world.clock.advance(SHORTLY)
    assert world.secrets()[NAME].spec.data == new


@pytest.mark.parametrize(("left", "after"), [((), "site"), (("bob",), "bob")])
async def test_the_key_of_a_team_that_is_gone_is_replaced(world: World, left: tuple, after: str) -> None:
    await hand_to(world, "ann")
    former = world.secrets()[NAME].spec.data
    await set_teams(world, *left)
    await hand_to(world, after)
    assert former not in {world.secrets()[NAME].spec.data, *readable(world, after)}


async def test_the_former_owner_s_service_gets_no_later_key(world: World) -> None:
    await hand_to(world, "ann")
    former = await mount(world, "ann")
    await hand_to(world, "bob")
    world.clock.jump(2 * HOUR)
    await world.clock.advance(SHORTLY)
    assert world.authority.asked[HOST] == 3
    assert used_by(world.store.view().get(Service, "mail").spec) == {former.id}


async def test_an_admin_s_consent_to_dns_01_opens_only_a_new_key(world: World) -> None:
    world.authority.dns = Zone()
    ingress = Ingress(acme_dns_domains=("example",))
    await world.store.update(lambda tx: tx.update(replace(tx.cluster(), ingress=ingress)))
    await hand_to(world, "site")
    former = await mount(world, "site")
    await hand_to(world, "bob")
    spec = replace(former.spec, labels=kept_labels(former.spec.labels, {STACK: "bob"}))
    await world.store.update(lambda tx: tx.update(replace(former, spec=spec)))
    assert readable(world, "bob") == set()
    await world.clock.advance(SHORTLY)
    assert world.secrets()[f"{NAME}.1"].id == former.id
    assert readable(world, "bob") == {world.secrets()[NAME].spec.data}
