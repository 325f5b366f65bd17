"""Find the existing objects of a stack by its label."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TypeVar, cast

from cluster.extensions.depends_on import LABEL, depends_on
from shoal.client.answers import NetworkJson, ObjectJson, ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks.namespace import Namespace

_Named = TypeVar("_Named", bound=ObjectJson | NetworkJson)


@dataclass(frozen=True)
class Present:
    """The engine lists these objects of one stack."""

    services: tuple[ServiceJson, ...]
    networks: tuple[NetworkJson, ...]
    secrets: tuple[ObjectJson, ...]
    configs: tuple[ObjectJson, ...]

    @classmethod
    def of(cls, engine: Engine, namespace: Namespace) -> "Present":
        """Ask the engine."""

        def listed(path: str) -> tuple[_Named, ...]:
            objects: list[_Named] = engine.get(path, filters=namespace.filter) or []
            return tuple(sorted(objects, key=name_of))

        return cls(listed("/services"), listed("/networks"), listed("/secrets"), listed("/configs"))

    @property
    def empty(self) -> bool:
        """This is true if the stack has no objects."""
        return not (self.services or self.networks or self.secrets or self.configs)

    def depends_on(self, namespace: Namespace) -> dict[str, set[str]]:
        """Return each service's dependencies, by names within the stack, from the services' labels."""
        return {
            namespace.descope(name_of(each)): _depends_on(each["Spec"].get("Labels") or {})
            for each in self.services
        }


_LABEL_BEFORE = "shoal.stack.depends-on"
"""Of stacks that an older Shoal deployed."""


def _depends_on(labels: Mapping[str, str]) -> set[str]:
    text = labels.get(LABEL) or labels.get(_LABEL_BEFORE, "")
    return {each.name for each in depends_on({LABEL: text})}


def name_of(named: ObjectJson | NetworkJson) -> str:
    """Return the name of a service, network, secret or config."""
    return cast(NetworkJson, named).get("Name") or cast(ObjectJson, named).get("Spec", {}).get("Name", "")


def find(engine: Engine, kind: str, name: str) -> ObjectJson | None:
    """Return the secret or config of exactly this name."""
    listed: list[ObjectJson] = engine.get(f"/{kind}s", filters={"name": [name]}) or []
    return next((each for each in listed if name_of(each) == name), None)
