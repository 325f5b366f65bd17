"""What happens to the shop's hosts. Each event asks another manager meanwhile, and mends what it broke."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, STORES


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
    managers = [name for name, node in shop.cluster.nodes(shop.manager).items() if "ManagerStatus" in node]
    shop.manager = min(set(managers) - {host}, default=host)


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


def power_cut(shop: Shop, *groups: list[str], apart_seconds: float = 20.0) -> None:
    """All hosts lose their power; they boot group by group."""
    shop.playground.kill(*shop.cluster.hosts)
    for number, group in enumerate(groups):
        time.sleep(apart_seconds if number else 0)  # hosts boot at different times
        shop.playground.start(*group)
    await_nodes(shop)


def drain(shop: Shop, host: str) -> None:
    """Drain the host until all stores take writes elsewhere, then let it have tasks again."""
    shop.set_availability("drain", host)
    soon(f"the stores have left {host}", lambda: all(shop.host(store) != host for store in STORES))
    shop.await_writes(*shop.others(host))
    shop.set_availability("active", host)
