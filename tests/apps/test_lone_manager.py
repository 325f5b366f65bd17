"""One manager and two workers: losing the manager stops no store, and puts none back."""

import time

import pytest

from tests.apps.events import await_nodes, cut_off, drain, exposed, power_cut, powered_off
from tests.apps.failover import outlast_delay, reset_delay, set_delay
from tests.apps.sites import Site
from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, STORES

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

MANAGER = "host1"
SITE = Site(managers=1, first=MANAGER)
ONE_EACH = {store.name: 1 for store in STORES}


@pytest.fixture
def worker(shop: Shop) -> str:
    """The stores' host. They began on the manager, which has what that move left behind."""
    if shop.host(DB) == MANAGER:
        drain(shop, MANAGER)
    host = shop.gather()
    exposed(shop)
    return host


def test_the_manager_is_cut_off_for_5_s(shop: Shop, worker: str) -> None:
    begun = time.time_ns()
    with cut_off(shop, MANAGER):
        time.sleep(5)  # how long the fault lasts
        shop.await_writes(worker)
    shop.verify()
    assert shop.instances(begun) == ONE_EACH


def test_the_manager_boots_first_after_a_power_cut(shop: Shop, worker: str) -> None:
    power_cut(shop, [MANAGER], shop.others(MANAGER))
    shop.verify()
    assert shop.host(DB) == worker


def test_the_manager_is_lost_for_longer_than_the_delay_while_the_copys_node_answers(
    shop: Shop, worker: str
) -> None:
    shop.set_availability("drain", MANAGER)
    other = set(shop.others(MANAGER, worker))
    soon(
        "the copies are on the other worker", lambda: all(set(shop.copies(each)) == other for each in STORES)
    )
    set_delay(shop, "10s")
    begun = time.time_ns()
    with powered_off(shop, MANAGER):
        outlast_delay()
        shop.await_writes(worker)
    outlast_delay()
    shop.verify()
    assert shop.instances(begun) == ONE_EACH
    reset_delay(shop)
    shop.set_availability("active", MANAGER)
    await_nodes(shop)
