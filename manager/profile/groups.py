"""Finds the members of a group: servers of one program that each keep their own copy of the data. Pure.

The members are either the replicas of one service, or services of their own.
"""

import re
from typing import NamedTuple

from cluster.databases.recognition import image_name
from cluster.extensions.autoscaling import replicas
from cluster.extensions.role import ROLE, Role
from cluster.objects import Service
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.values.cluster_images import is_cluster_image
from cluster.values.stack_label import STACK
from cluster.volumes.task_data import data_of_spec
from manager.profile.data import written_data
from manager.profile.neighbours import stack_specs
from manager.store import View

MIN_NUMBERED = 3
"""So many services whose names differ only in a number are a group, even if none names another."""
_HOST_NAME = re.compile(r"[\w-]+")
_NUMBER = re.compile(r"\d+")


class Group(NamedTuple):
    """The full names of a group's services, sorted, and the reason why they are taken for a group."""

    names: tuple[str, ...]
    reason: str


def group_of(view: View, service: Service) -> Group | None:
    """Return the group that a service is a member of, if there is one."""
    spec, stated = service.spec, ROLE.get(service.spec.labels)
    if stated is Role.MEMBER:
        others = (each for each in stack_specs(view, service) if ROLE.get(each.labels) is Role.MEMBER)
        return _group(spec, [each for each in others if _program(each) == _program(spec)], "")
    if stated is not None or not (data := written_data(view, service.id, spec)):
        return None
    alike = [
        other
        for other in stack_specs(view, service)
        if other.name != spec.name and _program(other) == _program(spec) and ROLE.get(other.labels) is None
        if (theirs := _data(view, other)) and theirs.isdisjoint(data)
    ]
    if peers := _naming_each_other(spec, alike):
        return _group(spec, peers, "they have the same image and their own data, and name each other")
    numbered = [each for each in alike if _NUMBER.sub("0", each.name) == _NUMBER.sub("0", spec.name)]
    if len(numbered) + 1 >= MIN_NUMBERED:
        return _group(spec, numbered, "they have the same image, their own data and numbered names")
    if replicas(spec) > 1 and _has_data_per_replica(service):
        return _group(spec, [], "each replica has its own data")
    return None


def _group(spec: ServiceSpec, others: list[ServiceSpec], reason: str) -> Group:
    return Group(tuple(sorted({spec.name, *(each.name for each in others)})), reason)


def _program(spec: ServiceSpec) -> str:
    """The tag is left out, since members have different versions while they are updated."""
    image = spec.task_template.image
    return "" if is_cluster_image(image) else image_name(image)  # each built service has its own name


def _data(view: View, spec: ServiceSpec) -> set[str]:
    stored = view.by_name(Service, spec.name)
    return written_data(view, stored.id if stored else "", spec)


def _naming_each_other(spec: ServiceSpec, alike: list[ServiceSpec]) -> list[ServiceSpec]:
    """Return the services that this one names and that name it, directly or through a common peer."""
    words = {each.name: _words(each) for each in (spec, *alike)}
    found, unvisited, rest = [], [spec], alike
    while unvisited:
        one = unvisited.pop()
        peers = [e for e in rest if _names(e) & words[one.name] and _names(one) & words[e.name]]
        rest = [each for each in rest if each not in peers]
        found += peers
        unvisited += peers
    return found


def _names(spec: ServiceSpec) -> set[str]:
    """Return the names by which the other services of its stack reach a service."""
    stack, container = (spec.labels or {}).get(STACK, ""), _container(spec)
    aliases = (alias for network in spec.task_template.networks or () for alias in network.aliases or ())
    return {spec.name, spec.name.removeprefix(f"{stack}_"), container.hostname, *aliases} - {""}


def _words(spec: ServiceSpec) -> set[str]:
    """Return the words of a service's command and variables that may be other services' host names."""
    container = _container(spec)
    values = (each.partition("=")[2] for each in container.env or ())
    text = " ".join((*(container.command or ()), *(container.args or ()), *values))
    return set(_HOST_NAME.findall(text)) - _names(spec)


def _has_data_per_replica(service: Service) -> bool:
    """Return whether a mount has the slot in its name, or no two replicas may be on a node with its data."""
    placement = service.spec.task_template.placement
    first, second = (
        {each.source for each in data_of_spec(service.id, service.spec, slot) if each.written}
        for slot in (1, 2)
    )
    return first != second or (bool(first) and placement is not None and placement.max_replicas == 1)


def _container(spec: ServiceSpec) -> ContainerSpec:
    return spec.task_template.container_spec or ContainerSpec()
