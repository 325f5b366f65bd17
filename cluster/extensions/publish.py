"""These options say on which addresses published ports are open, and how the routing mesh treats them.

A label that ends in `.8080/tcp` counts before one that ends in `.8080`, and that before one for all ports.
"""

import re
from collections.abc import Collection, Iterator
from enum import StrEnum
from functools import partial
from ipaddress import ip_network
from typing import Any

from cluster.errors import InvalidArgument
from cluster.extensions.options import (
    PORT_SUFFIX,
    Extension,
    Form,
    Labels,
    Option,
    Who,
)
from cluster.extensions.parsers import choice
from cluster.spec import ServiceSpec

LABEL = "shoal.publish"
POLICY_LABEL = "shoal.publish.policy"
PROXY_LABEL = "shoal.publish.proxy-protocol"
PROXY_VERSIONS = ("v1", "v2")

_INTERFACE = re.compile(r"[a-zA-Z][a-zA-Z0-9_.\-]{0,14}")
_MAX_PLACES = 32


class Policy(StrEnum):
    """The traffic policy says which tasks get a connection, seen from the node that it came to."""

    ANY = ""  # each in turn, wherever it runs
    LOCAL_FIRST = "local-first"  # those of this node; the others if it has none
    LOCAL = "local"  # those of this node only


def places(labels: Labels, protocol: str, port: int) -> tuple[str, ...]:
    """Return the addresses, subnets and interfaces on which a port is open; none for every address."""
    return tuple(place for text in _said(labels, LABEL, protocol, port).split(",") if (place := text.strip()))


def policy(labels: Labels, protocol: str, port: int) -> Policy:
    """Return a port's traffic policy. A bad value counts as not set."""
    said = _said(labels, POLICY_LABEL, protocol, port)
    return Policy(said) if said in set(Policy) else Policy.ANY


def proxy_protocol(labels: Labels, protocol: str, port: int) -> str:
    """Return the version of the PROXY protocol for a TCP port; "" for none."""
    said = _said(labels, PROXY_LABEL, protocol, port) if protocol == "tcp" else ""
    return said if said in PROXY_VERSIONS else ""


def _said(labels: Labels, label: str, protocol: str, port: int) -> str:
    """What the most special label says that is there and not empty."""
    keys = (f"{label}.{port}/{protocol}", f"{label}.{port}", label)
    return next((text for key in keys if (text := (labels or {}).get(key, "").strip())), "")


def version(place: str) -> int:
    """Return the IP version of an address or subnet: 4 or 6. Raises ValueError."""
    return ip_network(place, strict=False).version


def is_interface(place: str) -> bool:
    """Return whether a place is an interface's name, and no address or subnet."""
    return _INTERFACE.fullmatch(place) is not None


def check_ports_published(labels: Labels, known: Labels, published: Collection[tuple[str, int]]) -> None:
    """Refuse new labels for a port that is none of those that the service publishes, (protocol, number).

    Those in `known` were there before: one may be left when its port goes. A number of 0 is chosen later, so
    it may be any. Raises InvalidArgument.
    """
    if any(number == 0 for _, number in published):
        return
    for key in sorted((labels or {}).keys() - (known or {}).keys()):
        if PUBLISH.find(key) is None or (match := PORT_SUFFIX.search(key)) is None:
            continue
        port, protocol = int(match["port"]), match["protocol"]
        if not any(number == port and protocol in (None, each) for each, number in published):
            there = ", ".join(
                f"{number}/{each}" for each, number in sorted(published, key=lambda one: one[1])
            )
            raise InvalidArgument(
                f"label {key}: the service does not publish this port (it publishes {there or 'none'})"
            )


def _without_effect(spec: ServiceSpec) -> Iterator[str]:
    """Warn of labels for one port that restrict nothing: the port is gone, or another label counts."""
    labels, ports = spec.labels or {}, spec.ports
    for key in sorted(labels) if all(port.published_port for port in ports) else ():
        if PUBLISH.find(key) is None or (match := PORT_SUFFIX.search(key)) is None:
            continue
        protocols = [port.protocol or "tcp" for port in ports if port.published_port == int(match["port"])]
        if not protocols or match["protocol"] not in (None, *protocols):
            yield f"label {key} has no effect: the service does not publish this port. It restricts no other"
        elif all(labels.get(f"{key}/{each}", "").strip() not in ("", labels[key]) for each in protocols):
            yield f"label {key} has no effect: {key}/{protocols[0]}, or an address under ports, counts"


def _places(text: str) -> list[str]:
    places = [place.strip() for place in text.split(",")]
    if len(places) > _MAX_PLACES or not all(is_interface(place) or _is_subnet(place) for place in places):
        raise InvalidArgument(
            f"list at most {_MAX_PLACES} IP addresses, subnets or names of interfaces, not {text!r}"
        )
    return places


def _is_subnet(place: str) -> bool:
    address, slash, length = place.partition("/")
    if slash and not (length.isascii() and length.isdigit()):
        return False  # a mask, which nft does not read
    try:
        version(place)
    except ValueError:
        return False
    # The zone of an address ("fe80::1%eth0") may be any text, and nodes write places into their rules.
    return "%" not in place and (bool(slash) or address.count(".") == 3 or ":" in address)


_per_port = partial(Option[Any], per_port=True)
PUBLISH = Extension(
    "Published ports",
    "how-to/routing-mesh.md",
    [
        _per_port(
            LABEL,
            _places,
            "Address, subnet or interface on which ports are open",
            "10.0.0.0/8",
            form=Form.LIST,
            key="publish.address",
            if_bad="It still counts, as without it the ports would be open on every address",
        ),
        _per_port(POLICY_LABEL, choice(*Policy), "Traffic policy: local-first or local", "local-first"),
        _per_port(PROXY_LABEL, choice("", *PROXY_VERSIONS), "Send a PROXY protocol header: v1 or v2", "v2"),
    ],
    who=Who.TEAM,
    carried=True,
    doubts=_without_effect,
)
