"""A starting daemon renews the host's tables in place, so that what they serve goes on.

Until the cluster's records arrive, only the kernel knows the routing mesh's ports, the HTTP routes and the
overlays. These are elements of sets and maps, and chains that the maps lead to. A renewal replaces the rules
of the frame (`netplane.rules.host.frame`) and leaves all else alone, whichever version wrote it. So a set
never changes its type under its name, nor a chain its hook or priority. Pure.
"""

import re
from collections.abc import Iterable, Mapping

from netplane.rules.host import TABLE, Place

_TABLE = re.compile(rf"^table (\w+) {TABLE} \{{$(.*?)^\}}", re.MULTILINE | re.DOTALL)
_CHAIN = re.compile(r"^\s*chain (\w+) \{\s*(\}|type \w+ hook|)", re.MULTILINE)
_SET = re.compile(r"^\s*(set|map) (\w+) \{", re.MULTILINE)
_COUNTER = re.compile(r"^\s*counter ((?:isolated|to_host|spoofed)_\S+) \{", re.MULTILINE)
_OF_A_CLUSTER = re.compile(r"(set nodes|map ports|map http) \{[^}]*elements")
_EMPTY = "}"


def serves_a_cluster(listing: str) -> bool:
    """Return whether the tables, as nft lists them, hold anything of a cluster's records."""
    return _OF_A_CLUSTER.search(listing) is not None


def places(listing: str) -> list[Place]:
    """Return all sets and maps of the listed tables."""
    return [(family, name) for family, text in _TABLE.findall(listing) for _, name in _SET.findall(text)]


def counters(listing: str) -> frozenset[Place]:
    """Return the bridges' counters in the listed tables."""
    tables = _TABLE.findall(listing)
    return frozenset((family, name) for family, text in tables for name in _COUNTER.findall(text))


def clearing(listing: str, frame: str, known: Iterable[Place]) -> str:
    """Return the commands that prepare the listed tables for a frame's declarations.

    Args: known: the sets and maps that the caller fills anew.
    """
    new, emptied, lines = dict(_TABLE.findall(frame)), set(known), []
    for family, text in _TABLE.findall(listing):
        wanted = _chains(new.get(family, ""))
        for name, beginning in _chains(text).items():
            chain = f"chain {family} {TABLE} {name}"
            if wanted.get(name, _EMPTY) != _EMPTY:
                lines.append(f"flush {chain}")
            elif name not in wanted and beginning.startswith("type"):
                lines += [f"flush {chain}", f"delete {chain}"]
        lines += [
            f"flush {kind} {family} {TABLE} {name}"
            for kind, name in _SET.findall(text)
            if (family, name) in emptied
        ]
    return "".join(f"{line}\n" for line in lines)


def _chains(table: str) -> Mapping[str, str]:
    """Return how each chain begins: with its end, with its hook, or with a rule ("")."""
    return dict(_CHAIN.findall(table))
