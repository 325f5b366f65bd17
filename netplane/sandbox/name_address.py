"""Makes a program that listens at its host name's address reachable in all of its sandbox's networks.

Next.js and Temporal listen only there, but published ports and routes arrive in the ingress network. So a new
connection that finds no socket at another address of the sandbox is translated to the name's address. Other
programs notice nothing. Network policies filter after the translation, by sender and port.
"""

import socket
from collections.abc import Sequence
from contextlib import closing

from netplane.kernel.netlink import nft
from netplane.kernel.netlink import nft_expressions as ex
from netplane.kernel.netlink.wire import NETFILTER, NetlinkSocket
from netplane.model import Interface, SandboxSpec

_TABLE, _ARRIVING, _DELIVERED = "shoal_host_name", "prerouting", "input"
_DNAT, _SNAT = -100, 100


def named_interface(spec: SandboxSpec, interfaces: Sequence[Interface]) -> Interface | None:
    """Return the one interface whose addresses the host name has, or None if it has those of all."""
    if not spec.one_name_address or len(interfaces) < 2:
        return None
    return next((each for each in interfaces if each.address and not each.ingress), None)


def lead_to(named: Interface, interfaces: Sequence[Interface]) -> None:
    """Write the rules into the calling thread's namespace. Raises NetworkError, as without nft_socket."""
    tcp, udp = ex.match_protocol(socket.IPPROTO_TCP), ex.match_protocol(socket.IPPROTO_UDP)
    messages = [
        nft.table(_TABLE, nft.IP),
        nft.base_chain(_TABLE, _ARRIVING, "nat", nft.PREROUTING, _DNAT),
        nft.base_chain(_TABLE, _DELIVERED, "nat", nft.INPUT, _SNAT),
        nft.rule(_TABLE, _ARRIVING, ex.match_socket(), ex.accept()),
        nft.rule(_TABLE, _DELIVERED, udp, ex.match_socket(), ex.accept()),
    ]
    translate = ex.load_address(named.address) + ex.nat_to_loaded()
    for other in (each for each in interfaces if each.address and each != named):
        arrives = ex.match_input(other.index)
        for protocol in (tcp, udp):
            to_other = ex.match_destination(other.address)
            messages.append(nft.rule(_TABLE, _ARRIVING, arrives, to_other, protocol, translate))
        # A UDP flow that found no socket must leave no translation behind: a server that starts later on
        # 0.0.0.0 would answer from the other address, which the translation does not expect.
        to_named = ex.match_destination(named.address)
        messages.append(nft.rule(_TABLE, _DELIVERED, arrives, to_named, udp, ex.reject_unreachable()))
    with closing(NetlinkSocket(NETFILTER)) as inside:
        nft.commit(inside, messages)
