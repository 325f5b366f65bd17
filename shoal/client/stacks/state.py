"""Find the existing objects of a stack by its label."""

from collections.abc import Mapping
from dataclasses import dataclass

from cluster.extensions.depends_on import LABEL, depends_on
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks.namespace import Namespace


@dataclass(frozen=True)
class Present:
    """The engine lists these objects of one stack."""

    services: tuple[Json, ...]
    networks: tuple[Json, ...]
    secrets: tuple[Json, ...]
    configs: tuple[Json, ...]

    @classmethod
    def of(cls, engine: Engine, namespace: Namespace) -> "Present":
        """Ask the engine."""
        lists = (
            engine.get(path, filters=namespace.filter) or ()
            for path in ("/services", "/networks", "/secrets", "/configs")
        )
        services, networks, secrets, configs = (tuple(sorted(found, key=name_of)) for found in lists)
        return cls(services, networks, secrets, configs)

    @property
    def empty(self) -> bool:
        """This is true if the stack has no objects."""
        return not (self.services or self.networks or self.secrets or self.configs)

    def depends_on(self, namespace: Namespace) -> dict[str, set[str]]:
        """Return each service's dependencies, by names within the stack, from the services' labels."""
        return {
            namespace.descope(name_of(found)): _depends_on(found["Spec"].get("Labels") or {})
            for found in self.services
        }


_LABEL_BEFORE = "shoal.stack.depends-on"
"""Of stacks that an older Shoal deployed."""


def _depends_on(labels: Mapping[str, str]) -> set[str]:
    said = labels.get(LABEL) or labels.get(_LABEL_BEFORE, "")
    return {each.name for each in depends_on({LABEL: said})}


def name_of(found: Json) -> str:
    """Return the name of a service, network, secret or config."""
    return str(found.get("Name") or found.get("Spec", {}).get("Name", ""))
