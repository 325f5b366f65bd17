"""A node stays away for longer than the failover delay. test_everyday.py has the partition."""

import time

import pytest

from tests.apps.events import await_down, cut_off, daemon_stopped, powered_off
from tests.apps.failover import copied_amid_writes, get_back, outlast_delay, set_delay, told_losses
from tests.apps.stack import Shop
from tests.apps.stores import DB, STORES

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]


def prepare(shop: Shop, delay: str) -> str:
    for store in STORES:  # what earlier tests have set aside would crowd the lists of problems
        for each in shop.volume(store)["SetAside"]:
            shop.shoal("volume", "rm", store.full_name, "--set-aside", each["ID"])
    copied_amid_writes(shop)
    set_delay(shop, delay)
    return shop.host(DB)


def test_a_node_is_lost_for_good_and_returns_after_all(shop: Shop) -> None:
    host = prepare(shop, "10s")
    with powered_off(shop, host):
        losses = told_losses(shop, host)
    get_back(shop, losses)


def test_shoald_is_stopped_for_longer_than_the_delay(shop: Shop) -> None:
    host = prepare(shop, "10s")
    with daemon_stopped(shop, host):
        losses = told_losses(shop, host)
    get_back(shop, losses)


def test_stores_that_never_fail_over_are_never_stopped(shop: Shop) -> None:
    host, begun = prepare(shop, "never"), time.time_ns()
    with cut_off(shop, host):
        outlast_delay()
        shop.await_writes(host)
    shop.verify()
    assert shop.instances(begun) == {store.name: 1 for store in STORES}


def test_an_operator_fails_over_by_hand(shop: Shop) -> None:
    host = prepare(shop, "never")
    with powered_off(shop, host):
        await_down(shop, host)
        for store in STORES:
            shop.shoal("volume", "failover", "--force", store.full_name)
        losses = told_losses(shop, host)
    get_back(shop, losses)
