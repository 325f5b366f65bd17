"""A host name or published port that moves within a stack is freed just before its new service is written."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial

from cluster.api.spec_json import spec_json
from cluster.spec import ContainerSpec, PortConfig, ServiceSpec
from cluster.validation.handover import claims, port_claim, without_claims
from shoal.client.answers import ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import get_service
from shoal.client.typed import spec_of, typed
from shoal.client_side.conditions import Progress
from shoal.client_side.updating import update_service
from shoal.client_side.waiting import Waiter
from shoal.compose.sections.services import Service


class Handover:
    """A handover knows what the stack's existing services give up; `there` has them by full name."""

    def __init__(
        self, engine: Engine, waiter: Waiter, services: Sequence[Service], there: Mapping[str, ServiceJson]
    ) -> None:
        self._engine = engine
        self._waiter = waiter
        self._given_up = {
            service.name: (stored["ID"], lost)
            for service in services
            if (stored := there.get(service.spec.name))
            and (lost := claims(spec_of(stored)) - claims(service.spec))
        }

    def takes_over(self, service: Service) -> bool:
        """Return whether the service gets a host name or port that another one has now."""
        return any(lost & claims(service.spec) for _, lost in self._given_up.values())

    def free_for(self, service: Service, deployed: Mapping[str, str]) -> None:
        """Take from other services what this one gets. Those in `deployed`, by name, have their new specs."""
        for name, (id, lost) in self._given_up.items():
            if not (moving := lost & claims(service.spec)):
                continue
            if name not in deployed:
                stored = get_service(self._engine, id)
                spec = without_claims(spec_of(stored), moving)
                update_service(self._engine, stored, spec_json(spec))
                self._waiter.tell(
                    f"service {spec.name}: hands over {', '.join(sorted(moving))} to {service.spec.name}"
                )
            look = partial(self._freed, deployed.get(name, id), moving)
            self._waiter.until(f"service {service.name}", f"ports of {name}", look)

    def _freed(self, id: str, moving: Collection[str]) -> Progress:
        ports = (get_service(self._engine, id).get("Endpoint") or {}).get("Ports") or ()
        held = [claim for port in ports if (claim := port_claim(typed(port, PortConfig))) in moving]
        return Progress(not held, ", ".join(held))


def is_in_the_way(stored: ServiceJson, services: Iterable[Service]) -> bool:
    """Return whether a service that is to be pruned must go before these start, as a renamed database must:
    it has a host name or port of theirs, or a volume of one that is no step."""
    old = spec_of(stored)
    return any(
        claims(old) & claims(service.spec) or (not service.is_step and _sources(old) & _sources(service.spec))
        for service in services
    )


def _sources(spec: ServiceSpec) -> set[str]:
    mounts = (spec.task_template.container_spec or ContainerSpec()).mounts or ()
    return {mount.source for mount in mounts if mount.source and not mount.read_only}
