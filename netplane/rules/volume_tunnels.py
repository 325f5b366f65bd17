"""Generates the nftables table, as text, that confines sync volumes' traffic to their tunnels.

Linux accepts a packet for any of its addresses on any link. These rules keep neighbours, containers and the
host's own processes from the tunnels' addresses, and the twins from everything but DRBD's port.
"""

from cluster.volumes.tunnels import TUNNELS

TABLE = "inet shoal_volumes"


def remove() -> str:
    """Return the commands that delete the table if it exists."""
    return f"table {TABLE}\ndelete table {TABLE}\n"


def table(device: str, port: int) -> str:
    """Return the commands that replace the table. `port` is DRBD's."""
    # DRBD's sockets are the kernel's and have no owner, so that `skuid` never matches them.
    return f"""{remove()}table {TABLE} {{
  chain arriving {{
    type filter hook prerouting priority -310
    iifname "{device}" ip6 daddr {TUNNELS} fib daddr type local goto from_twin
    iifname "{device}" drop
    ip6 saddr {TUNNELS} drop
    ip6 daddr {TUNNELS} drop
  }}
  chain from_twin {{
    tcp dport {port} accept
    tcp sport {port} tcp flags & (syn | ack) != syn accept
    drop
  }}
  chain leaving {{
    type filter hook postrouting priority 310
    oifname "{device}" meta skuid != 0 drop
    oifname "{device}" accept
    ip6 saddr {TUNNELS} drop
    ip6 daddr {TUNNELS} drop
  }}
}}
"""
