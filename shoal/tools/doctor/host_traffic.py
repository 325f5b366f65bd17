"""What a running node does with others' traffic: requests to its ingress, and what it is asked to route."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from netplane.errors import NetworkError
from netplane.firewalls.inspection import ingress_obstacles
from netplane.kernel.forwarding import SETTING, SWITCHES
from netplane.kernel.host_sysctls import read_ledger
from netplane.kernel.libnftables import LibNftables
from netplane.relays.http_proxy import left_ports
from netplane.rules.host import TABLE
from netplane.rules.transit import DROPPED
from shoal.tools.doctor.machine import Obstacle


def traffic_obstacles(run_dir: Path) -> Iterator[Obstacle]:
    """Yield what the node's owner should know. Args: run_dir: that of the network plane."""
    with contextlib.suppress(NetworkError):  # without nft, which is told of elsewhere
        for each in ingress_obstacles(left_ports(run_dir)):
            yield Obstacle(each.what, each.remedy, each.need.cost)
    if read_ledger(run_dir) is None:
        return
    if packets := _dropped():
        yield Obstacle(
            f"this node routes only for its containers, and has dropped other packets ({packets})",
            f'if it is to be a router, set "{SETTING}": true in /etc/shoal/daemon.json and restart shoald',
            "a VPN or virtual machines that are routed through this host get no further",
        )


def _dropped() -> int:
    """Count the dropped packets of the families whose transit is still dropped."""
    total = 0
    with contextlib.suppress(NetworkError), contextlib.closing(LibNftables()) as rules:
        for family in SWITCHES:
            if "goto" in rules.list(f"chain {family} {TABLE} transit"):
                counter = rules.list(f"counter {family} {TABLE} {DROPPED}")
                total += sum(map(int, re.findall(r"packets (\d+)", counter)))
    return total
