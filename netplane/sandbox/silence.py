"""Drops a sandbox's outgoing packets while its address moves to or from another sandbox.

Incoming packets then get no answer, not even a reset, so that clients retransmit. Processes inside the
namespace still reach the sandbox.
"""

from collections.abc import Collection
from contextlib import closing

from netplane.kernel.netlink import nft
from netplane.kernel.netlink import nft_expressions as ex
from netplane.kernel.netlink.wire import NETFILTER, NetlinkSocket
from netplane.model import Interface

_TABLE, _CHAIN = "shoal_silence", "output"


def silence(interfaces: Collection[Interface]) -> None:
    """Drop all packets that leave by these interfaces of the calling thread's namespace."""
    messages = []
    for family in (nft.IP, nft.IP6):
        silent = [each for each in interfaces if each.address6 or family == nft.IP]
        if silent:
            messages += [
                nft.table(_TABLE, family),
                nft.delete_table(_TABLE, family),
                nft.table(_TABLE, family),
                nft.base_chain(_TABLE, _CHAIN, "filter", nft.OUTPUT, 0, family=family),
            ]
        for each in silent:
            dropped = ex.match_output(each.index), ex.drop()
            messages.append(nft.rule(_TABLE, _CHAIN, *dropped, family=family))
    _commit(messages)


def end_silence(interfaces: Collection[Interface]) -> None:
    """Undo `silence`; a sandbox that is not silenced is no error."""
    families = (nft.IP, nft.IP6) if any(each.address6 for each in interfaces) else (nft.IP,)
    _commit([each(_TABLE, family) for family in families for each in (nft.table, nft.delete_table)])


def _commit(messages: list[bytes]) -> None:
    with closing(NetlinkSocket(NETFILTER)) as inside:
        nft.commit(inside, messages)
