"""Finds the marked copies of a source, tells which is the newest, and makes the mark for a new copy. Pure."""

import hashlib
from typing import NamedTuple

from cluster.objects import Node
from cluster.objects.data_claim import DataMark, last_uses, next_generation
from cluster.volumes.holdings import holdings
from cluster.volumes.marks import recency
from manager.store import View


class Copy(NamedTuple):
    """A node's copy of a volume or folder, with the mark that it last reported. The node may be down now."""

    node: Node
    source: str
    mark: DataMark


def known_copies(view: View, source: str, identity: str = "") -> list[Copy]:
    """Return the marked copies that nodes report for a source, the newest first.

    With `identity`, return only the copies whose mark has that identity.
    """
    copies = [
        Copy(node, source, mark)
        for node in view.nodes_with_mark(source)
        if (mark := holdings(node)[source].mark) is not None and identity in ("", mark.identity)
    ]
    return sorted(copies, key=lambda copy: (*recency(copy.mark), copy.node.created_version), reverse=True)


def newest_copy(view: View, source: str, identity: str = "") -> Copy | None:
    """Return the newest marked copy that any node reports for a source, or None.

    With `identity`, only copies whose mark has that identity count.
    """
    return next(iter(known_copies(view, source, identity)), None)


def known_marks(view: View, source: str) -> list[DataMark]:
    """Return all marks known for a source: those in its claims, and those on the nodes' copies."""
    claimed = [claim.mark for claim in view.claims_on(source) if claim.mark is not None]
    return claimed + [copy.mark for copy in known_copies(view, source)]


def is_newest(view: View, source: str, node_id: str) -> bool:
    """Return whether a node's copy has a mark, and no later generation of the same data is known."""
    mark = holdings(view.get(Node, node_id))[source].mark
    return mark is not None and not any(
        other.identity == mark.identity and other.generation > mark.generation
        for other in known_marks(view, source)
    )


def has_diverged(older: DataMark, newer: DataMark) -> bool:
    """Return whether the `older` copy was used after the `newer` replaced it, so each has its own writes."""
    return older.identity == newer.identity and older.generation < newer.generation < older.used_at


def successor_mark(view: View, source: str, node_id: str, now: int) -> DataMark:
    """Return the mark for a new copy that replaces what node `node_id` has, or had, under `source`.

    A move, an import or a restore puts this mark on the copy that it writes. It outranks every known copy.
    """
    known = known_marks(view, source)
    generation = next_generation(known, now)
    identity = _identity_at(view, source, node_id) or new_identity(source, f"{node_id}:{generation}")
    uses = last_uses(use for mark in known if mark.identity == identity for use in mark.uses)
    return DataMark(identity=identity, generation=generation, used_at=generation, uses=uses)


def _identity_at(view: View, source: str, node_id: str) -> str:
    """Return the identity (the id that all copies of the same data share) of a node's data under `source`.

    The identity comes from the first of these that exists: a claim that points to the node, the mark on the
    node's copy, or the source's known marks if they all agree. Return "" if none exists.
    """
    for claim in view.claims_on(source):
        if claim.node_id == node_id and claim.mark is not None:
            return claim.mark.identity
    if mark := holdings(view.get(Node, node_id))[source].mark:
        return mark.identity
    identities = {mark.identity for mark in known_marks(view, source)}
    return identities.pop() if len(identities) == 1 else ""


def new_identity(source: str, occasion: str) -> str:
    """Return an identity for new data. `occasion` is any unique text, such as the id of the first task."""
    return hashlib.sha256(f"{occasion}:{source}".encode()).hexdigest()[:16]
