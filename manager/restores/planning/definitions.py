"""Builds a restored stack's *definitions*: its saved services, and the objects that they need.

The services are changed to refer to the present networks, secrets and configs of the same names.
"""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from cluster.api.deployments import WantedService, WantedStack
from cluster.objects import ClusterImage, Config, Network, Secret, Service
from cluster.objects.restore import Restore, StepKind
from cluster.spec import ServiceSpec
from cluster.values.logins import bound
from manager.backup.rehearsal import Definitions
from manager.data.location import is_unstarted
from manager.deployments.releases import services_of
from manager.orchestrator.rollout import as_good
from manager.stacks.records import is_safe
from manager.store import View
from manager.store.tables import references, stack_of
from manager.versions.payloads import OF


def definitions_of(
    state: View, present: View, stack: str, plan: Restore, report: Callable[[str], None]
) -> Definitions:
    """Return the services that a stack's restore deploys, with the objects and images that they need.

    `state` is the saved state. Networks, secrets and configs that no longer exist get provisional ids, which
    stand for them until they are created. A secret or config that was replaced since the backup keeps its
    present content, and `report` is called with a line that says so.
    """
    ids, missing = _match_objects(state, present, stack, report)
    ids |= {old.id: f"restored-{old.id}" for old in missing}
    images = (state.get(ClusterImage, step.name) for step in plan.steps if step.kind is StepKind.IMAGE)
    return Definitions(
        stack=stack,
        wanted=_wanted_stack(state, stack, present, ids, plan.backup),
        networks={ids[each.id]: each.spec for each in missing if isinstance(each, Network)},
        secrets={ids[each.id]: each.spec for each in missing if isinstance(each, Secret)},
        configs={ids[each.id]: each.spec for each in missing if isinstance(each, Config)},
        images=list(filter(None, images)),
    )


def to_create(definitions: Definitions) -> list[tuple[str, str, Any]]:
    """Return (kind, provisional id, spec) for each network, secret and config to be created."""
    kinds: dict[str, Mapping[str, Any]] = {
        Network.kind: definitions.networks,
        Secret.kind: definitions.secrets,
        Config.kind: definitions.configs,
    }
    return [(kind, id, spec) for kind, specs in kinds.items() for id, spec in specs.items()]


def _match_objects(
    state: View, present: View, stack: str, report: Callable[[str], None]
) -> tuple[dict[str, str], list[Network | Secret | Config]]:
    """Match a stack's saved networks, secrets and configs with the present ones by name.

    Return ({saved id: present id} for the matches whose ids differ, the saved objects without a match). The
    stack's deployment cannot be left to create the unmatched objects, because they may belong to another
    stack, or be older versions of a secret.
    """
    services = services_of(state, stack)
    used = {id for each in services for id in references(each.spec.task_template, each.spec.networks or ())}
    ids: dict[str, str] = {}
    missing: list[Network | Secret | Config] = []
    kinds: tuple[Any, ...] = Network, Secret, Config
    for kind in kinds:
        # Objects are matched by name: a secret that was rotated since keeps its id, as an old version.
        named = {each.spec.name: each.id for each in present.all(kind)}
        objects: list[Any] = list(state.all(kind))
        for old in objects:
            name, newest = old.spec.name, (old.spec.labels or {}).get(OF)
            if old.id not in used and (newest or stack_of(old) != stack):
                continue
            if isinstance(old, Network) and old.predefined:  # every cluster has it
                ids[old.id] = name
            elif name not in named:
                missing.append(old)
            elif named[name] != old.id:
                ids[old.id] = named[name]
                if kind is not Network:
                    report(f"{old.kind} {name} was replaced since the backup, and keeps its current content")
    return ids, missing


def _wanted_stack(state: View, stack: str, present: View, ids: Mapping[str, str], backup: str) -> WantedStack:
    services = services_of(state, stack)
    # A service that was only created for `compose run` may be one that resets data.
    created = {
        step.object_id for each in services for step in state.steps_about(each.spec.name) if step.no_start
    }
    unstarted = {each.id for each in services if each.id in created and is_unstarted(state, each)}
    return WantedStack(
        services=[
            replace(_wanted_service(each, present.get(Service, each.id), ids), no_start=each.id in unstarted)
            for each in services
        ],
        defaults="safe" if is_safe(state, stack) else "plain",
        subject=f"restored from backup {backup}",
        backup=backup,
    )


def _wanted_service(service: Service, present: Service | None, ids: Mapping[str, str]) -> WantedService:
    """Return a saved service in the form in which the restore deploys it.

    If the service is unchanged since the backup, it keeps its spec. Otherwise it gets the saved spec, or the
    saved `last_good` spec if the backup was made during an unconfirmed update, such as a canary.

    `depends_on` is empty, because no service can start during the restore, so the deployment must not wait
    for one. The dependencies in the spec's labels still order the later start.
    """
    if present and (present.spec.name, present.version) == (service.spec.name, service.version):
        return WantedService(spec=service.spec, depends_on="")
    good = as_good(service, service.last_good) if service.last_good else service
    spec = replace(service.last_good.spec if service.last_good else service.spec, name=service.spec.name)
    login = bound(good.login, spec.task_template.image)
    return WantedService(spec=with_object_ids(spec, ids), depends_on="", registry_auth=login)


def with_object_ids(spec: ServiceSpec, ids: Mapping[str, str]) -> ServiceSpec:
    """Return a spec with its network, secret and config ids translated by `ids`.

    Other ids stay as they are.
    """

    def mapped(items: Any, field: str) -> Any:
        return items and [replace(each, **{field: ids.get(id := getattr(each, field), id)}) for each in items]

    template = replace(spec.task_template, networks=mapped(spec.task_template.networks, "target"))
    if (container := template.container_spec) is not None:
        secrets, configs = mapped(container.secrets, "secret_id"), mapped(container.configs, "config_id")
        template = replace(template, container_spec=replace(container, secrets=secrets, configs=configs))
    return replace(spec, task_template=template, networks=mapped(spec.networks, "target"))
