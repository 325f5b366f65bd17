"""These are the problems of HTTPS certificates. Pure."""

from collections.abc import Iterator

from cluster.objects.notifications import Told
from cluster.values.problem import Area, Kind, Level, Problem
from cluster.values.quantities import span
from manager.certificate_status import statuses
from manager.explain.certificates import bad_certificates
from manager.explain.formatting import sentence
from manager.problems.snapshot import Detector, Snapshot
from manager.store.tables import stack_of

CERTIFICATE = Kind(
    "https-certificate",
    "certificate",
    Area.SERVICES,
    Level.WARNING,
    meaning="An HTTPS certificate could not be renewed, expires soon, or is not valid yet. The problem is "
    "critical once the certificate has expired.",
    cure="For an ACME certificate, fix the cause and run `shoal certificate retry`. Replace a certificate "
    "of your own with `shoal secret update`.",
    ended="The certificate for {subject} was replaced.",
    critical_from=1,
    explained=True,
)


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    view, services = snapshot.view, {each.service.spec.name: each.service for each in snapshot.standings}
    bad = bad_certificates(view, services.values(), snapshot.now, snapshot.board)
    faulty = [e for e in statuses(view, services.values()) if e.state(snapshot.now) != "valid"] if bad else []
    by_host = {each.host: each for each in faulty if each.validity}
    for name, text, advice, expired in bad:
        status = by_host[name]
        users = [services[user] for each in faulty if each.secret == status.secret for user in each.services]
        yield Problem(
            f"certificate/{name}",
            sentence(text),
            advice,
            severity=int(expired),
            kind=CERTIFICATE,
            subject=name,
            stack=stack_of(users[0]),
            causes=(status.state(snapshot.now),),
            services=tuple(dict.fromkeys(each.id for each in users)),
        )


def _outcome(snapshot: Snapshot, told: Told) -> str:
    name, services = told.subject, (each.service for each in snapshot.standings)
    status = next((each for each in statuses(snapshot.view, services) if each.host == name), None)
    if status is None:
        return f"No service serves {name} by HTTPS any more."
    if status.validity is None:
        return f"The certificate for {name} was removed and has not been replaced."
    if status.state(snapshot.now) != "valid":
        return (
            f"The certificate for {name} still has a problem, which is reported under another of its host "
            "names."
        )
    return (
        f"The certificate for {name} is now valid, and expires in {span(status.validity.end - snapshot.now)}."
    )


DETECTOR = Detector((CERTIFICATE,), _detect, _outcome)
