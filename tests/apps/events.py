"""What happens to the shop's hosts. Each event asks another manager meanwhile, and mends what it broke."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, STORES

ACTING_SECONDS = 3
"""A fault lasts this long after it is noticed: time for the cluster to do the wrong thing."""


def exposed(shop: Shop) -> str:
    """Return the stores' host, once each has a copy to fall back to, and writes that the copy lacks."""
    shop.await_copies()
    shop.await_writes()
    return shop.host(DB)


def await_nodes(shop: Shop) -> None:
    """Wait until all nodes are ready, and all managers reachable."""

    def well() -> bool:
        return all(
            node["Status"]["State"] == "ready"
            and node.get("ManagerStatus", {}).get("Reachability", "reachable") == "reachable"
            for node in shop.cluster.nodes(shop.manager).values()
        )

    soon("all nodes are back", well)


def await_down(shop: Shop, host: str) -> None:
    """Wait until the managers have noticed that the host is silent."""
    soon(f"{host} is down", lambda: shop.cluster.nodes(shop.manager)[host]["Status"]["State"] == "down")


def _avoid(shop: Shop, host: str) -> None:
    shop.manager = min(set(shop.managers()) - {host}, default=host)


@contextmanager
def cut_off(shop: Shop, host: str) -> Iterator[None]:
    """The host reaches no other; the client still reaches it."""
    _avoid(shop, host)
    shop.playground.partition(host, shop.others(host))
    yield
    shop.playground.heal()
    await_nodes(shop)


@contextmanager
def powered_off(shop: Shop, host: str) -> Iterator[None]:
    """The host loses its power, and boots afterwards."""
    _avoid(shop, host)
    shop.playground.kill(host)
    yield
    shop.playground.start(host)
    await_nodes(shop)


@contextmanager
def daemon_stopped(shop: Shop, host: str) -> Iterator[None]:
    """The host's shoald is stopped; its containers go on."""
    _avoid(shop, host)
    shop.playground.stop_daemon(host)
    yield
    shop.playground.restart_daemon(host)
    await_nodes(shop)


def power_cut(shop: Shop, *groups: list[str]) -> None:
    """All hosts lose their power; they boot group by group. Managers that are a majority miss the others."""
    managers = shop.managers()
    shop.playground.kill(*shop.cluster.hosts)
    booted: list[str] = []
    for group in groups:
        shop.playground.start(*group)
        booted += group
        running, late = [host for host in managers if host in booted], shop.others(*booted)
        if late and 2 * len(running) > len(managers):
            shop.manager = running[0]
            for host in late:
                await_down(shop, host)
        time.sleep(ACTING_SECONDS if late else 0)
    await_nodes(shop)


def drain(shop: Shop, host: str) -> None:
    """Drain the host until all stores take writes elsewhere, then let it have tasks again."""
    shop.set_availability("drain", host)
    soon(f"the stores have left {host}", lambda: all(shop.host(store) != host for store in STORES))
    shop.await_writes(*shop.others(host))
    shop.set_availability("active", host)
