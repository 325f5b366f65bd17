"""With default settings, a node that comes back within minutes costs no write."""

import time

import pytest

from tests.apps.events import (
    ACTING_SECONDS,
    await_down,
    await_nodes,
    cut_off,
    daemon_stopped,
    exposed,
    power_cut,
    powered_off,
)
from tests.apps.stack import Shop
from tests.apps.stores import DB, PSQL, STORES

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

ONE_EACH = {store.name: 1 for store in STORES}


def test_a_partition_of_30_s(shop: Shop) -> None:
    host, begun = exposed(shop), time.time_ns()
    with cut_off(shop, host):
        time.sleep(30)  # how long the fault lasts
        shop.await_writes(host)
    shop.verify()
    assert shop.instances(begun) == ONE_EACH


def test_a_partition_of_5_s_with_a_heartbeat_of_10_s(shop: Shop) -> None:
    host, begun = exposed(shop), time.time_ns()
    usual = shop.cluster.client(shop.manager).api.inspect_swarm()["Spec"]["Dispatcher"]["HeartbeatPeriod"]
    for heartbeat in ("10s", f"{usual}ns"):  # also just after changing it back
        shop.docker("swarm", "update", "--dispatcher-heartbeat", heartbeat)
        with cut_off(shop, host):
            time.sleep(5)  # how long the fault lasts
        shop.verify()
    assert shop.instances(begun) == ONE_EACH


def test_shoald_is_stopped_for_15_s(shop: Shop) -> None:
    host, begun = exposed(shop), time.time_ns()
    with daemon_stopped(shop, host):
        time.sleep(15)  # how long the fault lasts
        shop.await_writes(host)
    shop.verify()
    assert shop.instances(begun) == ONE_EACH


def test_a_reboot_just_after_a_migration_keeps_it(shop: Shop) -> None:
    host = exposed(shop)
    shop.deploy(SCHEMA="2")
    with powered_off(shop, host):
        await_down(shop, host)
        time.sleep(ACTING_SECONDS)
    shop.verify()
    assert shop.run_in(DB, *PSQL, "SELECT count(note) FROM orders") == "0"


@pytest.mark.parametrize("order", ["all", "others,data", "data,others", "copy,data,third", "third,copy,data"])
def test_all_hosts_lose_power_and_boot_in_this_order(shop: Shop, order: str) -> None:
    data = exposed(shop)
    copy = min(shop.copies(DB))
    hosts = {
        "all": shop.cluster.hosts,
        "data": [data],
        "others": shop.others(data),
        "copy": [copy],
        "third": shop.others(data, copy),
    }
    power_cut(shop, *(hosts[name] for name in order.split(",")))
    shop.verify()


def test_the_copys_node_fails_then_the_datas_and_the_copys_returns_first(shop: Shop) -> None:
    data = exposed(shop)
    copy = min(shop.copies(DB))
    shop.manager = data
    shop.playground.kill(copy)
    await_down(shop, copy)
    shop.await_writes(data)
    shop.playground.kill(data)
    shop.playground.start(copy)
    shop.manager = copy
    await_down(shop, data)
    time.sleep(ACTING_SECONDS)
    shop.playground.start(data)
    await_nodes(shop)
    shop.verify()
