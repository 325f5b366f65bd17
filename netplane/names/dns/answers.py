"""Builds the encoded answer to a DNS query from the networks' zones. It does no I/O."""

from collections.abc import Callable, Mapping, Sequence

from netplane.names.dns import wire
from netplane.names.dns.zone import Tiers, Zone

ZoneOf = Callable[[str], Zone]
NO_LINKS: Mapping[bytes, bytes] = {}
# A name with several addresses is answered in so many orders in turn.
_ORDERS = 16


def answers(
    zone_of: ZoneOf,
    data: bytes,
    networks: Sequence[str],
    *,
    limit: int | None = None,
    links: Mapping[bytes, bytes] = NO_LINKS,
    preferred: Tiers = (),
) -> tuple[bytes, ...] | None:
    """Return the answers to give round-robin, or None if the query must be forwarded.

    The first network with records of a name answers. A known name has only these records: other types get an
    empty answer. `limit` None: the client's UDP size. `links` maps the client's own aliases to names in its
    networks. A tier of `preferred` that knows a name answers in place of the networks, even if it has no
    records of that name.
    """
    query = wire.parse(data)
    if query is None:
        return (wire.refuse(data),)
    if query.edns > 0:
        return (wire.answer(data, query, code=wire.BADVERS),)
    name = links.get(query.name, query.name)
    find = _pointers if name.endswith(b".arpa") else _records
    known = False
    tiers = (tier for tier in preferred if any(find(zone, name, query.kind) is not None for zone in tier))
    for zone in next(tiers, None) or map(zone_of, networks):
        matches = find(zone, name, query.kind)
        if matches is None:
            continue
        known = True
        records, more = matches
        if records:
            return tuple(
                wire.answer(data, query, turned, more, limit=limit or query.limit)
                for turned in ((records,) if zone.ordered else _orders(records))
            )
    return (wire.answer(data, query),) if known else None


_Records = tuple[Sequence[bytes], Sequence[bytes]] | None
"""Records and what goes with them; None: the zone does not know the name."""


def _pointers(zone: Zone, name: bytes, kind: int) -> _Records:
    target = zone.pointers.get(wire.pointer_address(name) or "")
    if target is None:
        return None
    return [wire.pointer_record(target)] if kind in (wire.PTR, wire.ANY) else (), ()


def _records(zone: Zone, name: bytes, kind: int) -> _Records:
    if name in zone.services:
        if kind not in (wire.SRV, wire.ANY):
            return (), ()
        hosts = zone.services[name]
        records = [wire.service_record(port, target) for port, target in hosts]
        more = []
        for _, target in hosts:
            key, owner = target.lower().encode(), wire.encoded(target)
            for packed in (*zone.names.get(key, ()), *zone.names6.get(key, ())):
                more.append(wire.address_record(packed, owner))
        return records, more
    if name not in zone.names and name not in zone.names6:
        return None
    addresses: Sequence[bytes] = ()
    if kind == wire.AAAA:
        addresses = zone.names6.get(name, ())
    elif kind in (wire.A, wire.ANY):
        addresses = zone.names.get(name, ())
    return [wire.address_record(packed) for packed in addresses], ()


def _orders(records: Sequence[bytes]) -> list[Sequence[bytes]]:
    """The records in several orders; if they are few, each is first as often as any other."""
    step = -(-len(records) // _ORDERS)
    return [(*records[start:], *records[:start]) for start in range(0, len(records), step)]
