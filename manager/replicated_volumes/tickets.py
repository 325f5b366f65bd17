"""With a ticket a node proves that a manager asked it to replace a volume's data. Without them, any worker
could make itself the owner of any volume."""

import hmac

from cluster.errors import Forbidden
from cluster.objects import ReplicatedVolume
from cluster.seams import SECOND
from manager.store import View

VALID = 7 * 86400 * SECOND
"""Longer than any import. A ticket also ends with its use, which begins the volume's next generation."""


def ticket(view: View, name: str, node_id: str, now: int) -> str:
    """Return a ticket for one node, and one generation of one volume. Any manager can check it."""
    return _signed(view, name, node_id, now + VALID)


def check_ticket(view: View, shown: str, name: str, node_id: str, now: int) -> None:
    """Raise Forbidden unless the ticket holds."""
    until = shown.partition(".")[0]
    fresh = until.isascii() and until.isdecimal() and len(until) < 20 and int(until) > now
    if not fresh or not hmac.compare_digest(
        shown.encode(), _signed(view, name, node_id, int(until)).encode()
    ):
        raise Forbidden(f"volume {name} has moved or changed since the command started: try again")


def _signed(view: View, name: str, node_id: str, until: int) -> str:
    cluster, volume = view.cluster(), view.get(ReplicatedVolume, name)
    key = cluster.root_ca.join_tokens.manager if cluster is not None else ""  # which only managers have
    generation = volume.generation if volume is not None and not volume.removed else 0
    text = f"replace volume {name} {generation} on {node_id} until {until}"
    return f"{until}.{hmac.new(key.encode(), text.encode(), 'sha256').hexdigest()}"
