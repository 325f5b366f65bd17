"""Puts a profile into the line that plans and `shoal service explain` show. Pure."""

from cluster.api.deployments import ProfileReport
from cluster.extensions.readiness import readiness
from cluster.extensions.role import Role
from cluster.objects import Service
from manager.profile.service import DataKind, Profile, profile
from manager.store import View

_MAX_NAMED = 3


def profile_report(view: View, service: Service) -> ProfileReport:
    """Return a service's profile as clients see it."""
    known = profile(view, service)
    text = f"{_role(known, service)} ({known.role_reason}), {_data(known)}{_doubt(known)}"
    text += _member_advice(known, service)
    engine = known.engine.name if known.engine else ""
    return ProfileReport(
        service=service.spec.name, role=known.role, data=known.data, engine=engine, text=text
    )


def _role(known: Profile, service: Service) -> str:
    if known.role is Role.JOB:
        return "a one-off job"
    if known.role is not Role.MEMBER:
        return f"a {known.role}"
    others = [name for name in known.group if name != service.spec.name]
    return f"a member of a group with {_listed(others)}" if others else "a group of members"


def _data(known: Profile) -> str:
    if known.engine is not None:
        kept = "a database" if known.data is DataKind.DATABASE else "a database without a volume"
        return f"with {kept}: {known.engine.name} ({known.engine_reason})"
    if known.data is DataKind.EMBEDDED:
        return "with an embedded database (its node found the files)"
    if known.data is DataKind.FILES:
        return f"with data (it writes {_listed(sorted(known.written))})"
    return "with shared files only" if known.data is DataKind.SHARED else "without data"


def _doubt(known: Profile) -> str:
    """Say what only a run can show, and what Shoal does not check until then."""
    if known.is_job and not known.has_job_mode and known.stated_role is None:
        return "; if it is meant to keep running, set `x-shoal: {role: worker}`"
    if known.may_end and not known.is_job:
        return "; if it exits with 0, it is a one-off job"
    is_unseen = known.role is Role.WORKER and known.stated_role is None and known.served is None
    return "; no port is awaited" if is_unseen else ""


def _member_advice(known: Profile, service: Service) -> str:
    """Say what Shoal can't tell about a member, and how the user can."""
    if known.role is not Role.MEMBER:
        return ""
    advice = "" if known.has_peers else "; if they are independent, set `x-shoal: {role: server}`"
    container = service.spec.task_template.container_spec
    test = container.healthcheck.test if container and container.healthcheck else None
    if (not test or test[0] == "NONE") and readiness(service.spec.labels) is None:
        advice += "; without a health check, Shoal does not check that it has joined its group"
    return advice


def _listed(names: list[str]) -> str:
    more = len(names) - _MAX_NAMED
    return ", ".join(names[:_MAX_NAMED]) + (f" and {more} more" if more > 0 else "")
