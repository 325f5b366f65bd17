"""Finds the members of a group: servers of one program that each keep their own copy of the data. Pure.

The members are either the replicas of one service, or services of their own. Only specs count as evidence,
so a group does not change while its tasks come and go.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from cluster.databases.recognition import command_of, engine_of, image_name
from cluster.extensions.autoscaling import replicas
from cluster.extensions.role import ROLE, Role
from cluster.objects import Deployment, DeploymentStep, Service
from cluster.spec import ContainerSpec, ServiceSpec
from cluster.values.cluster_images import is_cluster_image
from cluster.values.stack_label import STACK
from cluster.volumes.image_volumes import anonymous_name
from cluster.volumes.task_data import data_of_spec, is_declared
from manager.profile.neighbours import stack_specs
from manager.store import View

MIN_NUMBERED = 3
"""So many services whose names differ only in a number are a group, even if none names another."""
_HOST_NAME = re.compile(r"[\w-]+")
_REDIS_CLUSTER = re.compile(r"cluster-enabled\W+yes")
_NUMBER = re.compile(r"\d+")


class Group(NamedTuple):
    """The full names of a group's services, sorted, and the reason why they are taken for a group."""

    names: tuple[str, ...]
    reason: str
    has_peers: bool = True
    """False: only numbered names suggest a group, so the servers may be independent of each other."""


def group_of(view: View, service: Service) -> Group | None:
    """Return the group that a service is a member of, if there is one."""
    spec, stated = service.spec, ROLE.get(service.spec.labels)
    if stated is not Role.MEMBER and (stated is not None or not spec.task_template.mounts):
        return None
    known = _remembered(*(view.table(each.kind) for each in (Service, Deployment, DeploymentStep)))
    stack = (spec.labels or {}).get(STACK, "")
    if stack not in known:
        known[stack] = {name: each for each in _groups(stack_specs(view, service)) for name in each.names}
    if group := known[stack].get(spec.name):
        return group
    if stated is Role.MEMBER or (replicas(spec) > 1 and _has_data_per_replica(spec)):
        return Group((spec.name,), "each replica has its own data")
    return None


def has_cluster_mode(spec: ServiceSpec) -> bool:
    """Return whether a command turns on Redis Cluster, whose servers know each other only by IP address."""
    return _REDIS_CLUSTER.search(" ".join(command_of(_container(spec)))) is not None


@lru_cache(maxsize=2)
def _remembered(*tables: object) -> dict[str, dict[str, Group]]:
    """Return the groups found so far in these immutable tables, by stack and service name.

    Each service of a stack asks for its group, and the answer depends on all the others.
    """
    return {}


def _groups(specs: Sequence[ServiceSpec]) -> Iterator[Group]:
    """Yield the groups of several services among those of one stack."""
    for alike in _by(_program, specs):
        if stated := [each for each in alike if ROLE.get(each.labels) is Role.MEMBER]:
            yield _group(stated, "")
        candidates = _with_own_data([each for each in alike if ROLE.get(each.labels) is None])
        peers = list(_naming_each_other(candidates))
        for group in peers:
            yield _group(group, "they have the same image and their own data, and name each other")
        taken = {each.name for group in peers for each in group}
        rest = (each for each in candidates if each.name not in taken)
        for group in _by(lambda spec: _NUMBER.sub("0", spec.name), rest):
            if len(group) >= MIN_NUMBERED:
                reason = "they have the same image, their own data and numbered names"
                yield _group(group, reason)._replace(has_peers=_show_peering(group))


def _show_peering(specs: Sequence[ServiceSpec]) -> bool:
    """Return whether one of these services names another, such as its seed, or runs in cluster mode."""
    owners = {name: spec.name for spec in specs for name in _names(spec)}
    names_another = (owners.get(word, spec.name) != spec.name for spec in specs for word in _words(spec))
    return any(names_another) or any(map(has_cluster_mode, specs))


def _group(specs: Iterable[ServiceSpec], reason: str) -> Group:
    return Group(tuple(sorted(each.name for each in specs)), reason)


def _by(key: Callable[[ServiceSpec], str], specs: Iterable[ServiceSpec]) -> Iterable[list[ServiceSpec]]:
    alike = defaultdict(list)
    for spec in specs:
        alike[key(spec)].append(spec)
    return alike.values()


def _program(spec: ServiceSpec) -> str:
    """The tag is left out, since members have different versions while they are updated."""
    image = spec.task_template.image
    return "" if is_cluster_image(image) else image_name(image)  # each built service has its own name


def _with_own_data(specs: Sequence[ServiceSpec]) -> list[ServiceSpec]:
    """Return the services that write something which none of the others writes. They may share the rest."""
    data = {spec.name: _data(spec) for spec in specs}
    writers = Counter(source for sources in data.values() for source in sources)
    return [spec for spec in specs if any(writers[source] == 1 for source in data[spec.name])]


def _data(spec: ServiceSpec, slot: int = 1, *, anonymous: bool = True) -> set[str]:
    """Return the volumes and folders that a slot writes, with or without the `anonymous` volumes."""
    if spec.mode.replicated_job is not None or spec.mode.global_job is not None:
        return set()
    written = [e for e in data_of_spec("", spec, slot) if e.written and not is_declared(spec.labels, e)]
    named = [e for e in written if e.mount and e.mount.source != anonymous_name(spec.name, e.mount.target)]
    return {each.source for each in (written if anonymous else named)}


def _naming_each_other(specs: Sequence[ServiceSpec]) -> Iterator[list[ServiceSpec]]:
    """Yield each set of services that name each other, directly or through a common peer."""
    by_name = {spec.name: spec for spec in specs}
    owners = {name: spec.name for spec in specs for name in _names(spec)}
    named = {spec.name: {owners[word] for word in _words(spec) if word in owners} for spec in specs}
    unvisited = set(by_name)
    for first in by_name:
        found = [first] if first in unvisited else []
        unvisited.discard(first)
        for name in found:  # the list grows while it is read
            peers = sorted(other for other in named[name] & unvisited if name in named[other])
            unvisited.difference_update(peers)
            found += peers
        if len(found) > 1:
            yield [by_name[name] for name in found]


def _names(spec: ServiceSpec) -> set[str]:
    """Return the names by which the other services of its stack reach a service."""
    stack, container = (spec.labels or {}).get(STACK, ""), _container(spec)
    aliases = (alias for network in spec.task_template.networks or () for alias in network.aliases or ())
    return {spec.name, spec.name.removeprefix(f"{stack}_"), container.hostname, *aliases} - {""}


def _words(spec: ServiceSpec) -> set[str]:
    """Return the words of a service's command and variables, which may include other services' names."""
    container = _container(spec)
    values = (each.partition("=")[2] for each in container.env or ())
    return set(_HOST_NAME.findall(" ".join((*(container.command or ()), *(container.args or ()), *values))))


def _has_data_per_replica(spec: ServiceSpec) -> bool:
    """Return whether a mount has the slot in its name, or each replica is alone on a node with its data."""
    # Every replica has its own anonymous volumes, which a web server often uses only as caches.
    is_database = engine_of(spec.task_template, spec.labels) is not None
    first, second = (_data(spec, slot, anonymous=is_database) for slot in (1, 2))
    placement = spec.task_template.placement
    return first != second or (bool(first) and placement is not None and placement.max_replicas == 1)


def _container(spec: ServiceSpec) -> ContainerSpec:
    return spec.task_template.container_spec or ContainerSpec()
