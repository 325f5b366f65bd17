"""Finds services that write to the same volume or host folder. Pure.

Shoal's *data guard* normally keeps two services from writing the same data at the same time. Services in the
same Compose file are assumed to share data on purpose, so they get the label `SHARES`, which exempts them.
Sharing with a service that is not in the Compose files causes a warning or a refusal.
"""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.api.deployments import WantedService
from cluster.extensions.autoscaling import replicas, scaling
from cluster.extensions.storage.data import is_guarded
from cluster.objects import DeploymentStep, Service
from cluster.spec import ServiceSpec
from cluster.values.stack_label import ANY_PARTNER, SHARES
from cluster.volumes.task_data import data_of_spec
from manager.data.databases import second_server, sharing_warnings
from manager.data.writers import MAX_PARTNERS, written_by_replicas
from manager.deployments.members import runs_once
from manager.replicated_volumes.users import MAX_SLOTS
from manager.store import View


def with_shares(
    services: Sequence[WantedService], spared: Sequence[ServiceSpec], *, safe: bool
) -> list[WantedService]:
    """Return `services`, with the label `SHARES` on those that write the same data as another in the file.

    Without the label, Shoal's data guard would keep such services from running at the same time. `spared` are
    the Compose file's services that are not being deployed. Jobs that run once get no label, because a
    changed label would run them again. No labels are added unless the stack uses the `safe` defaults, which
    include the guard, or some service turns the guard on.
    """
    specs = {spec.name: spec for spec in (*spared, *(each.spec for each in services))}
    if not safe and not any(is_guarded(spec.labels) for spec in specs.values()):
        return list(services)
    data = {name: written_by_replicas(name, spec) for name, spec in specs.items()}
    writers: dict[str, set[str]] = {}
    for name, written in data.items():
        for each in written:
            writers.setdefault(each.source, set()).add(name)
    labelled = []
    for service in services:
        spec = service.spec
        partners: dict[tuple[str, str], set[str]] = {}
        for each in data[spec.name]:
            if each.mount:
                partners.setdefault((each.mount.source, each.mount.target), set()).update(
                    writers[each.source]
                )
        shared = sorted(
            f"{partner}:{source}"
            for (source, _), names in partners.items()
            for partner in ([ANY_PARTNER] if len(names) > MAX_PARTNERS else names - {spec.name})
        )
        if shared and not runs_once(spec):
            spec = replace(spec, labels={**(spec.labels or {}), SHARES: "\t".join(shared)})
        labelled.append(replace(service, spec=spec))
    return labelled


def second_writers(
    view: View, written: Iterable[tuple[Service | None, Service | None]], left_out: Iterable[Service]
) -> Iterator[tuple[str, str, bool]]:
    """Yield (name, message, guarded) for each service that would newly write a `left_out` service's data.

    `left_out` are the stack's services that are not in the Compose files; only running ones count. `written`
    has a (before, after) pair for each deployed service. `guarded` says whether either of the two writers has
    the data guard, Shoal's protection against concurrent writers.
    """
    running = {
        source: old
        for old in sorted(left_out, key=lambda each: each.spec.name, reverse=True)
        if replicas(old.spec) and any(not each.desired_state.stops for each in view.tasks_of_service(old.id))
        for source in _lasting_writes(view, old)
    }
    for before, new in written if running else ():
        if new is not None and (
            shared := (_lasting_writes(view, new) - _lasting_writes(view, before)) & running.keys()
        ):
            source = min(shared)
            old, kind = running[source], "folder" if source.startswith("/") else "volume"
            text = (
                f"it would write to {kind} {source} at the same time as service {old.spec.name}, which is "
                f"not in the Compose files. Deploy the whole stack with --prune to remove {old.spec.name} "
                "first, or keep both services in the files"
            )
            yield new.spec.name, text, is_guarded(new.spec.labels) or is_guarded(old.spec.labels)


def declares_sharing(step: DeploymentStep | None) -> bool:
    """Return whether the step's Compose file explicitly asks for several replicas or for autoscaling.

    Such a file is taken to mean that the replicas share their data on purpose.
    """
    if step is None or step.service is None:
        return False
    return scaling(step.service) is not None or (not step.keeps_scale and replicas(step.service) > 1)


def kept_sharing(view: View, step: DeploymentStep) -> list[str]:
    """Return warnings if a step leaves several replicas writing to the same data.

    A database always gets a warning. Other data gets one only if the Compose file does not ask for several
    replicas.
    """
    spec, subject = step.service, f"service {step.name}"
    if spec is None or not spec.task_template.mounts:
        return []
    if refusal := second_server(view, step.object_id, spec):
        return [refusal]
    warnings = () if declares_sharing(step) else sharing_warnings(view, step.object_id, spec)
    return [f"{subject}: {each}" for each in warnings]


def written_sources(view: View, spec: ServiceSpec, service_id: str = "") -> set[str]:
    """Return the volume names and host paths that a service writes, including its image's volumes.

    A mount's source that is a template, such as `data-{{.Task.Slot}}`, is expanded for each replica. The
    template itself is included too, so that services with the same template match, unless it refers to
    `.Service` and so differs between services.
    """
    mounts = [each for each in spec.task_template.mounts if each.source and not each.read_only]
    slots = (
        range(1, min(replicas(spec), MAX_SLOTS) + 1) if any("{{" in each.source for each in mounts) else ()
    )
    data = (each for slot in {1, *slots} for each in data_of_spec(service_id, spec, slot) if each.written)
    of_image = (each.source for each in view.claims_of(spec.name) if each.of_image)
    as_written = (each.source for each in mounts if ".Service." not in each.source)
    return {*as_written, *(each.source for each in data), *of_image}


def _lasting_writes(view: View, service: Service | None) -> set[str]:
    """Return the volumes and data folders that a service writes, or an empty set for a job that runs once.

    Volumes on file servers and cluster volumes are included.
    """
    if service is None or runs_once(service.spec):
        return set()
    data = {each.source for each in data_of_spec(service.id, service.spec)}
    sources = written_sources(view, service.spec, service.id)
    return {each for each in sources if "{{" not in each and (each in data or not each.startswith("/"))}
