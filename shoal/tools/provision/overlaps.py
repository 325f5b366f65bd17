"""Which of a cluster's networks overlap addresses that a new machine uses. Pure."""

import contextlib
from collections.abc import Iterable, Iterator, Sequence
from ipaddress import ip_network

from cluster.objects.claims import Claim, Use, at, conflict
from shoal.client.engine.requests import Json


def claims(fields: Iterable[tuple[str, str]], own: str, client: str) -> tuple[Claim, ...]:
    """Return the claims in the lines of survey.sh. `own` and `client` are the ends of the ssh connection."""
    listed = [each for each in at(own, Use.NODE) if each.use is Use.SITE] + at(client, Use.SSH_CLIENT)[:1]
    for name, value in fields:
        if name == "resolver":
            listed += at(value, Use.NAME_SERVER)
        elif name == "route":
            columns = value.split() or [""]
            use = Use.ROUTE if "via" in columns or "table" in columns else Use.LINK
            with contextlib.suppress(ValueError):  # the default route, or a further line of one
                listed.append(Claim(ip_network(columns[0]), use))
    return tuple(dict.fromkeys(listed))


def warnings(machine: Sequence[Claim], networks: Iterable[Json]) -> Iterator[str]:
    """Yield a sentence for each overlay, as the Engine API lists it, that overlaps a machine's claims."""
    clients = [each for each in machine if each.use is Use.SSH_CLIENT]
    for network in (each for each in networks if each["Driver"] == "overlay"):
        configs = (network.get("IPAM") or {}).get("Config") or ()
        for subnet in (ip_network(each["Subnet"], strict=False) for each in configs if each.get("Subnet")):
            claim = conflict([subnet], machine) or next((c for c in clients if c.overlaps(subnet)), None)
            if claim is not None:
                yield f"network {network['Name']} ({subnet}) overlaps its {claim}: {claim.harm}"
