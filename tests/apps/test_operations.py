"""What operators do to a running shop loses no write."""

import time

import pytest

from tests.apps.events import await_nodes, drain, exposed
from tests.apps.failover import reviews_in
from tests.apps.ledger import missing
from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, REVIEWS, STACK, STORES

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]


def prune(shop: Shop) -> None:
    for host in shop.cluster.hosts:
        shop.cluster.docker("container", "prune", "--force", host=host)
        shop.cluster.client(host).api.prune_volumes({"all": ["true"]})


def test_tasks_are_moved(shop: Shop) -> None:
    target = shop.others(exposed(shop))[-1]
    for store in STORES:
        shop.shoal("task", "move", shop.task(store)["ID"], target)
    shop.await_writes(target)
    shop.verify()


def test_the_stack_is_removed_and_deployed_again(shop: Shop) -> None:
    exposed(shop)
    shop.shoal("stack", "rm", STACK)
    soon("its network is gone", lambda: not shop.docker("network", "ls", "-q", f"--filter=name={STACK}_"))
    shop.deploy()
    shop.verify()


def test_everything_is_pruned_while_the_stores_are_scaled_to_0(shop: Shop) -> None:
    exposed(shop)
    shop.scale(0)
    prune(shop)
    for host in shop.cluster.hosts:
        dangling = shop.cluster.docker("volume", "ls", "--quiet", "--filter=dangling=true", host=host)
        assert not {store.full_name for store in STORES} & set(dangling.split())
    shop.scale(1)
    shop.verify()


def test_the_daemon_is_restarted(shop: Shop) -> None:
    host, begun = exposed(shop), time.time_ns()
    shop.playground.restart_daemon(host)
    await_nodes(shop)
    shop.verify()
    assert shop.instances(begun) == {store.name: 1 for store in STORES}


def test_an_export_amid_writes_has_all_that_was_acknowledged_before(shop: Shop) -> None:
    before = shop.ledger.entries(REVIEWS.name)
    shop.manager = shop.others(shop.host(REVIEWS))[0]
    assert not missing(before, reviews_in(shop.shoal_bytes("volume", "export", REVIEWS.full_name)))


def test_the_dump_runs_by_its_schedule(shop: Shop) -> None:
    shop.deploy(DUMP_SCHEDULE="* * * * *")
    soon(
        "a dump", lambda: "complete" in [each["Status"]["State"] for each in shop.cluster.tasks("shop_dump")]
    )
    shop.deploy()
    shop.verify()


def test_drains_that_lead_back_to_a_former_node(shop: Shop) -> None:
    for _ in shop.cluster.hosts:
        drain(shop, shop.host(DB))
    shop.verify()
