"""A volume in a plain folder pauses its task for each copy. One that takes too long lets go of it."""

import time

import pytest

from tests.apps.events import powered_off
from tests.apps.faults import await_receiving, load_table, received, slow_link
from tests.apps.sites import ON_WORKERS, Site, volumes
from tests.apps.stack import Shop
from tests.apps.stores import DB

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

SITE = Site(managers=1, changes=ON_WORKERS | volumes(every="5s", storage="folder"))


def test_copies_fall_behind_on_a_slow_link_and_the_node_reboots(shop: Shop) -> None:
    shop.await_copies()
    owner = shop.host(DB)
    copy = shop.others("host1", owner)[0]
    with slow_link(shop, owner):
        for _ in range(3):
            before = received(shop, copy)  # on a slow machine, most is copied while the table is loaded
            load_table(shop, 40)
            await_receiving(shop, copy, 20 << 20, before)
            shop.await_writes(owner)
    with powered_off(shop, owner):
        time.sleep(15)  # how long the fault lasts
    shop.verify()
