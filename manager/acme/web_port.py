"""Managers' web ports get a certificate for `shoal.` and the base domain, while one of them asks for it."""

from cluster.objects import Secret
from cluster.objects.ingress import Ingress
from cluster.rbac import CERTIFICATE_OF
from cluster.seams import SECOND
from cluster.validation.base_domain import web_host
from cluster.values.stack_label import STACK
from manager.controller.board import Board

ASKED_FOR = 600 * SECOND
"""The certificate is ordered and renewed for so long after a manager has asked. They do so each minute."""


def wanted_hosts(ingress: Ingress, board: Board, now: int) -> set[str]:
    """Return the name if a manager wants its certificate. `now` is by the monotonic clock."""
    asked = board.web_port_asked is not None and now - board.web_port_asked < ASKED_FOR
    return {web_host(ingress)} if asked and ingress.domain else set()


def is_a_stacks(secret: Secret) -> bool:
    """Return whether a stack's users may read the key, as they route the name, too."""
    return not {CERTIFICATE_OF, STACK}.isdisjoint(secret.spec.labels or {})
