"""These sentences tell of HTTPS certificates that can't be renewed, are not valid yet, or near their end."""

from collections.abc import Iterable

from cluster.objects import Service
from cluster.values.quantities import span
from manager.certificate_status import CertificateStatus, statuses
from manager.controller.board import CERTIFICATES, Board
from manager.explain.formatting import many
from manager.store import View

MAX_TOLD = 5


def certificate_problems(
    view: View, services: Iterable[Service], now: int, board: Board
) -> tuple[list[str], list[str]]:
    """Return the problems of these services' certificates, the most urgent first, and what to do.

    One that is missing is told by `manager.explain.http`, as requests don't reach the service then.
    """
    bad = bad_certificates(view, services, now, board)
    why = [text for _, text, _, _ in bad[:MAX_TOLD]]
    if len(bad) > MAX_TOLD:
        why.append(more_certificates(len(bad) - MAX_TOLD))
    return why, list(dict.fromkeys(advice for _, _, advice, _ in bad[:MAX_TOLD]))


def bad_certificates(
    view: View, services: Iterable[Service], now: int, board: Board
) -> list[tuple[str, str, str, bool]]:
    """Return each bad certificate's host name, problem, advice and whether it has expired, the most urgent
    first."""
    certificates = statuses(view, services, board.reasons[CERTIFICATES])
    ends = {each.secret: (each.validity.end, each) for each in reversed(certificates) if each.validity}
    bad = sorted((pair for pair in ends.values() if pair[1].state(now) != "valid"), key=lambda pair: pair[0])
    return [(each.host, _problem(each, end, now), _advice(each), end <= now) for end, each in bad]


def more_certificates(count: int) -> str:
    """Return the words for the bad certificates that are not named."""
    return f"there are problems with {many(count, 'more certificate')}: see `shoal certificate ls`"


def certificate_next(view: View, service: Service, now: int) -> str:
    """Return what comes next for a service that waits for a certificate by ACME; "" if it does not."""
    if any(each.acme and each.state(now) != "valid" for each in statuses(view, [service])):
        return (
            "the tasks keep running while the service waits for a certificate: `shoal certificate ls` "
            "shows the next attempt"
        )
    return ""


def _problem(status: CertificateStatus, end: int, now: int) -> str:
    if status.validity and status.validity.is_early(now):
        wait = span(status.validity.begin - now)
        return f"the certificate for {status.host} in secret {status.secret} is not valid for another {wait}"
    when = f"expires in {span(end - now)}" if end > now else f"expired {span(now - end)} ago"
    if not status.acme:
        return f"the certificate for {status.host} in secret {status.secret} {when}"
    reason = f": {status.record.reason}" if status.record.reason else ""
    return f"the certificate for {status.host} {when} and is not renewed{reason}"


def _advice(status: CertificateStatus) -> str:
    if status.acme:
        return "Fix the cause, then run `shoal certificate retry`."
    return f"Replace the certificate with `shoal secret update {status.secret} FILE`."
