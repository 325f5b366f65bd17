"""Do Shoal's networks overlap addresses that this machine uses outside them?"""

import contextlib
from collections.abc import Iterator
from ipaddress import IPv4Network, ip_network

from cluster.errors import InvalidArgument
from cluster.objects.claims import Claim, IPNetwork, Use, conflict
from netplane.errors import NetworkError
from netplane.kernel import routing
from netplane.networks.claims import surroundings
from netplane.networks.overlay import is_overlay
from shoal.daemon.settings.loading import load
from shoal.tools.doctor.findings import Finding, Level
from shoal.tools.doctor.machine import Machine

_AREA, _SUBJECT = "network", "addresses"
_USUAL = IPv4Network("10.0.0.0/16")
"""A cluster has its first networks here, unless its first node knew better."""
_BIP = "bip in daemon.json"


def read() -> tuple[list[Claim], list[tuple[str, IPNetwork]]]:
    """Return the machine's claims, and the subnets of Shoal's bridges, present or configured. Needs root."""
    try:
        seen = surroundings()
    except (NetworkError, OSError):  # the trials tell of such a kernel
        return [], []
    subnets = [
        (seen.bridges[each.link], each.subnet)
        for each in seen.routes
        if each.link in seen.bridges
        and (each.protocol, each.kind) == (routing.KERNEL, routing.UNICAST)
        and not each.subnet.is_link_local
    ]
    with contextlib.suppress(InvalidArgument):  # `configuration` tells
        bip = load({}, None).bip
        if bip and (configured := ip_network(bip, strict=False)) not in [subnet for _, subnet in subnets]:
            subnets.append((_BIP, configured))
    return seen.claims(), list(dict.fromkeys(subnets))


def addresses(machine: Machine) -> Iterator[Finding]:
    """Check the networks that the machine has, and before it is in a cluster, those that it may meet."""
    cost = "containers in such a network can't reach machines outside at those addresses, nor the host them"
    servers = [each for each in machine.claims if each.use is Use.NAME_SERVER]
    overlaps = [
        f"{subnet} ({link}) overlaps the {claim}"
        for link, subnet in machine.subnets
        if (claim := conflict([subnet], machine.claims if is_overlay(link) else servers))
    ]
    clustered = any(is_overlay(link) for link, _ in machine.subnets)
    beyond = [each for each in machine.claims if each.use is not Use.LINK]
    if overlaps:
        detail = overlaps[0] + (f", and {len(overlaps) - 1} more overlap" if overlaps[1:] else "")
        remedy = "give it another subnet; in a cluster, `shoal top` names each network and the steps"
        yield Finding(_AREA, _SUBJECT, Level.NOTE, detail, cost, remedy)
    elif not clustered and (claim := conflict([_USUAL], beyond)):
        detail = f"the {claim} lies where other clusters often have their networks, in {_USUAL}"
        remedy = (
            "none for a new cluster, which avoids it; `shoal node add` compares an existing one's networks"
        )
        yield Finding(_AREA, _SUBJECT, Level.NOTE, detail, cost, remedy)
    else:
        yield Finding(_AREA, _SUBJECT, Level.OK, "no network overlaps what this machine uses")
