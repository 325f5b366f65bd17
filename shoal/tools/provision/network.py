"""Chooses the address of a new cluster, from its first machine's addresses and the others' probes. Pure.

Addresses and routes don't show whether machines share a network: two sites can use the same private range,
and some clouds give each machine a /32. So only a connection that has arrived counts.
"""

from collections.abc import Mapping, Sequence
from ipaddress import ip_address
from typing import NamedTuple

from cluster.defaults import CLUSTER_PORT
from cluster.errors import Unavailable


class Candidate(NamedTuple):
    """The first machine could advertise this IPv4 address."""

    address: str
    device: str
    virtual: bool = False
    """The device is a tunnel, or a bridge without a physical port."""
    default_route: bool = False


class Reached(NamedTuple):
    """A probe has left from `source`, and arrived from `seen`. The two differ behind NAT."""

    source: str
    seen: str


def is_public(address: str) -> bool:
    """Return whether the Internet routes an address. It does not route Tailscale's 100.64.0.0/10."""
    return ip_address(address).is_global


def choose(
    candidates: Sequence[Candidate], probes: Mapping[str, Mapping[str, Reached]], by_ssh: str
) -> Candidate:
    """Return the best private address that all machines reach directly, or else one that all reach.

    Args:
        probes: for each other machine, the candidates' addresses that it has reached.
        by_ssh: the address at which ssh has reached the first machine.

    Raises:
        Unavailable: no address is reached by all machines.
    """
    others = {  # a second name of the first machine proves nothing
        name: reached
        for name, reached in probes.items()
        if not any(path.source == address for address, path in reached.items())
    }
    public_devices = {each.device for each in candidates if is_public(each.address)}

    def is_shared(each: Candidate) -> bool:
        if is_public(each.address):
            return False
        if not others:  # a private address beside a public one, as DigitalOcean's anchor, may lead nowhere
            return each.address == by_ssh or not (each.virtual or each.device in public_devices)
        paths = [reached[each.address] for reached in others.values()]
        return all(path.source == path.seen and not is_public(path.source) for path in paths)

    def order(each: Candidate) -> tuple[bool, ...]:
        usual = (each.virtual, not each.default_route, each.address != by_ssh)
        if is_shared(each):
            return (False, each.device in public_devices, *usual)
        return (True, not is_public(each.address), *usual)

    usable = [each for each in candidates if all(each.address in reached for reached in others.values())]
    if not usable:
        tried = ", ".join(each.address for each in candidates)
        found = "; ".join(f"{name} reaches {', '.join(got) or 'none'}" for name, got in others.items())
        raise Unavailable(
            f"no cluster was created: of the first machine's addresses ({tried}), {found}. "
            f"Open {CLUSTER_PORT}/tcp between the machines, and run the command again. Add machines behind "
            "NAT one by one, each with its public address as --advertise-addr"
        )
    return min(usable, key=order)


def explanation(
    chosen: Candidate, candidates: Sequence[Candidate], probes: Mapping[str, Mapping[str, Reached]]
) -> str:
    """Return the sentence that tells the user about the choice."""
    where = f"{chosen.address} on {chosen.device}"
    if not is_public(chosen.address):
        return f"the cluster uses the private address {where}, which machines added later must reach too"
    text = f"the cluster uses the public address {where}"
    if not probes:
        return f"{text}; containers' traffic to machines added later will be unencrypted by default"
    if private := [each.address for each in candidates if not is_public(each.address)]:
        return f"{text}, as not all machines reach {CLUSTER_PORT}/tcp of {' or '.join(private)} privately"
    return f"{text}, as this machine has no private IPv4 address"
