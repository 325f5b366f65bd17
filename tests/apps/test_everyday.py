"""The part of these tests that the usual run has: the commonest events, on one cluster."""

import time

import pytest

from shoal.tools.demo.base_images import POSTGRES
from tests.apps.events import await_down, cut_off, drain, exposed, powered_off
from tests.apps.failover import copied_amid_writes, get_back, set_delay, told_losses
from tests.apps.sites import ON_WORKERS, Site
from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, STORES

pytestmark = [pytest.mark.playground, pytest.mark.timeout(600)]

SITE = Site(managers=1, changes=ON_WORKERS)


@pytest.mark.long
def test_the_dump_has_the_orders_that_were_acknowledged_before_it(shop: Shop) -> None:
    shop.verify()
    before = {entry.number for entry in shop.ledger.entries(DB.name)}
    shop.docker("service", "update", "--detach", "--no-resolve-image", "--force", "shop_dump")
    (task,) = soon(
        "the dump is made",
        lambda: [each for each in shop.cluster.tasks("shop_dump") if each["Status"]["State"] == "complete"],
    )
    text = shop.cluster.docker(
        *("run", "--rm", "--pull=never", "--volume=shop_dumps:/dumps", POSTGRES.reference),
        *("sh", "-c", "pg_restore --data-only --table orders --file - /dumps/shop-*.dump"),
        host=shop.cluster.host_of(task),
    )
    assert before <= {int(word) for word in text.split() if word.isdecimal()}


@pytest.mark.long
def test_a_partition_of_5_s_leaves_the_stores_running(shop: Shop) -> None:
    host, begun = exposed(shop), time.time_ns()
    with cut_off(shop, host):
        time.sleep(5)  # how long the fault lasts
        await_down(shop, host)
        shop.await_writes(host)
    shop.verify()
    assert shop.instances(begun) == {store.name: 1 for store in STORES}


@pytest.mark.long
def test_after_a_reboot_the_stores_go_on_with_their_own_data(shop: Shop) -> None:
    host = exposed(shop)
    with powered_off(shop, host):
        time.sleep(15)  # how long the fault lasts
    shop.verify()
    assert {shop.host(store) for store in STORES} == {host}


def test_a_drain_loses_nothing(shop: Shop) -> None:
    drain(shop, shop.host(DB))
    shop.verify()


def test_a_node_that_stays_cut_off_is_fenced_and_its_writes_can_be_got_back(shop: Shop) -> None:
    host = shop.host(DB)
    copied_amid_writes(shop)
    set_delay(shop, "10s")
    with cut_off(shop, host):
        losses = told_losses(shop, host)
    get_back(shop, losses)
