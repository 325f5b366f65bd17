"""Plans one step for each object that a cluster needs to match a swarm. It does no I/O."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from ipaddress import IPv4Network, IPv6Network, ip_network
from itertools import product

from shoal.client.engine.requests import Json
from shoal.tools.migrate.differences import MISSING, Difference, of_values
from shoal.tools.migrate.folder import FILE
from shoal.tools.migrate.swarm import Swarm, network_names


class Action(Enum):
    """An action says what a step does with its object."""

    CREATE = "is created"
    CHANGE = "is changed"
    SAME = "is there"
    DIFFERS = "is there and differs"
    LACKS = "can't be made yet"


@dataclass(frozen=True)
class Step:
    """A step plans one object of the swarm."""

    kind: str
    name: str
    action: Action
    spec: Json
    differences: tuple[Difference, ...] = ()
    lacks: str = ""
    """This says what is missing for the step."""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}".rstrip()


def steps(wanted: Swarm, present: Swarm, values: Collection[str]) -> Iterator[Step]:
    """Return all steps in an order in which they can be taken.

    Args:
        wanted: the swarm as it should be.
        present: what the cluster has.
        values: names of the secrets whose values are given.
    """
    yield _settings(wanted, present)
    yield from _nodes(wanted, present)
    unmade = set()
    # Those without a subnet come last, or they might get one that a later network names.
    for name, spec in sorted(wanted.networks.items(), key=lambda each: not any(_subnets(each[1]))):
        step = _object("network", name, spec, present.networks)
        if step.action is Action.CREATE and (clash := _clash(spec, present)):
            unmade.add(name)
            step = Step("network", name, Action.LACKS, spec, lacks=clash)
        yield step
    for name, spec in wanted.configs.items():
        yield _object("config", name, spec, present.configs)
    absent = set()
    for name, spec in wanted.secrets.items():
        step = _object("secret", name, spec, present.secrets)
        if step.action is Action.CREATE and name not in values and not spec.get("Driver"):
            absent.add(name)
            step = Step(
                "secret", name, Action.LACKS, spec, lacks=f"its value is not given: --secret {name}=FILE"
            )
        yield step
    for name, spec in wanted.services.items():
        step = _object("service", name, spec, present.services)
        lacking = {"secret": absent & _secrets(spec), "network": unmade.intersection(network_names(spec))}
        needs = [f"{kind} {', '.join(sorted(names))}" for kind, names in lacking.items() if names]
        if step.action is Action.CREATE and needs:
            step = Step("service", name, Action.LACKS, spec, lacks=f"needs {' and '.join(needs)}")
        yield step


def _clash(spec: Json, present: Swarm) -> str:
    """Two clusters give their first networks the same subnets, so this is usual once both have a stack."""
    for name, other in present.networks.items():
        for subnet, taken in product(_subnets(spec), _subnets(other)):
            if subnet.overlaps(taken):
                return f"network {name} has its subnet {subnet}: delete its IPAM in {FILE} to get a free one"
    return ""


def _subnets(spec: Json) -> Iterator[IPv4Network | IPv6Network]:
    for each in (spec.get("IPAM") or {}).get("Config") or ():
        with suppress(ValueError):  # the cluster refuses it, and says why
            yield ip_network(str(each.get("Subnet")))


def _secrets(spec: Json) -> set[str]:
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    return {str(each.get("SecretName")) for each in container.get("Secrets") or ()}


def _object(kind: str, name: str, spec: Json, present: dict[str, Json]) -> Step:
    if name not in present:
        return Step(kind, name, Action.CREATE, spec)
    changes = tuple(of_values(f"{kind} {name}", spec, present[name]))
    return Step(kind, name, Action.DIFFERS if changes else Action.SAME, spec, changes)


def _settings(wanted: Swarm, present: Swarm) -> Step:
    """Locking is the user's to turn on, as it gives a key that must be kept."""
    spec = {part: value for part, value in wanted.settings.items() if part != "EncryptionConfig"}
    there = {part: present.settings.get(part, MISSING) for part in spec}
    changes = tuple(of_values("settings", spec, there))
    return Step("settings", "", Action.CHANGE if changes else Action.SAME, spec, changes)


def _nodes(wanted: Swarm, present: Swarm) -> Iterator[Step]:
    """Labels are added where there is a node of that name; a label that is there with another value stays."""
    for name, spec in wanted.nodes.items():
        labels = spec.get("Labels") or {}
        if name not in present.nodes:
            if labels:
                yield Step(
                    "node", name, Action.LACKS, spec, lacks="no node here has that name, for its labels"
                )
            continue
        there = present.nodes[name].get("Labels") or {}
        added = {key: value for key, value in labels.items() if key not in there}
        changes = tuple(of_values(f"node {name}", labels, {**there, **added}, "Labels"))
        changes = tuple(each for each in changes if each.old is not MISSING)
        action = Action.CHANGE if added else Action.DIFFERS if changes else Action.SAME
        yield Step("node", name, action, {"Labels": added}, changes)
