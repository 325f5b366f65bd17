"""Holds the network drivers: one interface, and a registry by the names that users write."""

from collections.abc import Mapping

from cluster.errors import Forbidden, ShoalError
from netplane.networks.drivers.bridge import Bridges
from netplane.networks.drivers.children import IpvlanNetworks, MacvlanNetworks
from netplane.networks.drivers.driver import Driver, OverlayNetworks, Plain

DRIVERS: Mapping[str, Driver] = {
    "bridge": Bridges(),
    "host": Plain(),
    "ipvlan": IpvlanNetworks(),
    "macvlan": MacvlanNetworks(),
    "null": Plain(),
    "overlay": OverlayNetworks(),
}
"""This registry holds every driver. `null` is Docker's name for no network."""


class PluginNotFound(ShoalError):
    """There is no such network driver (404)."""

    status = 404

    def __init__(self, driver: str) -> None:
        super().__init__(f'error looking up network plugin {driver}: plugin "{driver}" not found')


def chosen(name: str) -> str:
    """Return the driver for a local network that a user creates; "" is the default. Raises PluginNotFound, or
    Forbidden for a driver that allows only one network."""
    driver = name or "bridge"
    if driver in ("host", "null"):
        raise Forbidden(f'only one instance of "{driver}" network is allowed')
    if driver not in DRIVERS:
        raise PluginNotFound(driver)
    return driver
