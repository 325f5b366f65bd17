"""Volumes with `copies=0` wait for their node."""

import time

import pytest

from tests.apps.events import await_down, cut_off, powered_off
from tests.apps.sites import Site, volumes
from tests.apps.stack import Shop
from tests.apps.stores import DB

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

SITE = Site(managers=1, changes=volumes(copies="0"))


def test_a_partition_of_5_s(shop: Shop) -> None:
    host = shop.host(DB)
    with cut_off(shop, host):
        time.sleep(5)  # how long the fault lasts
        await_down(shop, host)
    shop.verify()


def test_a_reboot(shop: Shop) -> None:
    with powered_off(shop, shop.host(DB)):
        time.sleep(15)  # how long the fault lasts
    shop.verify()
