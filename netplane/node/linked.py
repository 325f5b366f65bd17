"""Opens the ports of linked containers (`--link`) on a default bridge with `icc` off.

The bridge's ports stay isolated from each other. The host answers ARP requests for the containers, so that
what they send each other is routed, and meets the host's rules, which drop all but the set `linked`. Only
IPv4 passes, as a link's names have IPv4 addresses.
"""

from collections.abc import Mapping

from netplane.kernel import sysctl
from netplane.model import SandboxRecord
from netplane.networks.local import BRIDGE
from netplane.node.shared import Shared


def allowed(records: Mapping[str, SandboxRecord], network_id: str) -> set[tuple[str, str, int, int]]:
    """Return the connections that links allow in a network: source, destination, protocol number and port."""
    addresses = {
        id: each.address
        for id, record in records.items()
        for each in record.interfaces
        if each.network_id == network_id and each.address
    }
    return {
        (source, addresses[linked.sandbox_id], linked.protocol.number, linked.port)
        for id, source in addresses.items()
        for linked in records[id].spec.linked
        if linked.sandbox_id in addresses
    }


async def follow_links(shared: Shared) -> None:
    """Update the host's rules after a sandbox joined or left a network, or its links changed."""
    network = shared.local.find(BRIDGE)
    segment = shared.local.segment(network.id) if network is not None else None
    if segment is None or not segment.isolated:
        return
    async with shared.work.lock:
        connections = allowed(shared.sandboxes.records, segment.network_id)
        if connections:
            await shared.work.run(sysctl.route_within_bridge, segment.bridge)
        await shared.work.run(shared.balancers.host.tell_linked, connections)
