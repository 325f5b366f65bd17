"""Generates the nftables table, as text, that keeps encrypted networks encrypted.

Their VXLAN has sockets of its own (IPv6, while plain VXLAN has IPv4), and their tunnels' ends no route but
through WireGuard; these rules say it once more, and hold when routes or sockets are not as they should be.
"""

import socket
from collections.abc import Iterable

from cluster.networks.encryption import TUNNELS
from cluster.volumes.tunnels import TUNNELS as VOLUME_TUNNELS
from netplane.kernel.tunnel_links import PREFIX

TABLE = "inet shoal_encryption"


def remove() -> str:
    """Return the commands that delete the table if it exists."""
    return f"table {TABLE}\ndelete table {TABLE}\n"


def table(port: int, vnis: Iterable[int]) -> str:
    """Return the commands that replace the table. `port` is VXLAN's; `vnis` are the encrypted networks'."""
    ids = sorted(vnis)
    foreign, leaving = f'iifname != "{PREFIX}*" iifname != "lo"', f'oifname != "{PREFIX}*" oifname != "lo"'
    return remove() + "\n".join(
        [
            f"table {TABLE} {{",
            "  chain arriving {",
            "    type filter hook prerouting priority -310",
            f"    {foreign} ip6 saddr {TUNNELS} counter drop",
            f"    {foreign} ip6 daddr {TUNNELS} counter drop",
            # The identifier is in the second word of VXLAN's header, which follows the 8 bytes of UDP's.
            *(f"    {foreign} udp dport {port} @th,96,24 {vni} counter drop" for vni in ids),
            f'    iifname "{PREFIX}*" meta l4proto {socket.IPPROTO_ICMPV6:d} accept',
            f'    iifname "{PREFIX}*" ip6 daddr {TUNNELS} udp dport {port} accept',
            f'    iifname "{PREFIX}*" ip6 saddr {VOLUME_TUNNELS} accept',  # their own table judges these
            f'    iifname "{PREFIX}*" counter drop',
            "  }",
            "  chain leaving {",
            "    type filter hook output priority -310",
            f"    {leaving} ip6 daddr {TUNNELS} counter drop",
            *(f"    {leaving} udp dport {port} @th,96,24 {vni} counter drop" for vni in ids),
            "  }",
            "}",
            "",
        ]
    )
