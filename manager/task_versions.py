"""These functions tell whether a task, or another spec, is of a service's version. Pure."""

from collections.abc import Mapping

import msgspec

from cluster.extensions.http import is_routed
from cluster.extensions.registry import container_settings
from cluster.objects import Node, Service, Task
from cluster.spec import EndpointSpec, PortConfig, ServiceSpec, TaskSpec
from cluster.spec.stored_form import task_with_defaults
from manager.constraint.enforcer import unfit


def task_spec(service: Service) -> TaskSpec:
    """Return the spec that the service's tasks should have; networks may be named at either place."""
    template = service.spec.task_template
    if template.networks is None and service.spec.networks:
        return msgspec.structs.replace(template, networks=service.spec.networks)
    return template


def dirty(service: Service, task: Task, node: Node | None) -> bool:
    """Return whether the task is not what the service's spec asks for now.

    The replica count, labels and update settings make no task dirty, but for labels that say how containers
    are made. Nor do ports published through the routing mesh, as long as the task is in it, nor another
    placement, as long as its `node` meets the constraints, nor a default that is now written out: docker-py
    sends them all back when it scales.
    """
    if task.spec_version and task.spec_version == service.spec_version:
        return False
    wanted = task_spec(service)
    if _at_a_glance(task.spec) != _at_a_glance(wanted):
        return True
    if task.spec != wanted:
        has, asked = task_with_defaults(task.spec), task_with_defaults(wanted)
        if has != msgspec.structs.replace(asked, placement=has.placement):
            return True
        if has.placement != asked.placement and (node is None or unfit(wanted, node)):
            return True
    if container_settings(task.service_labels) != container_settings(service.spec.labels):
        return True
    if task.endpoint is None:
        return False
    return _bound(service.spec.endpoint_spec, service.spec.labels) != _bound(
        task.endpoint.spec, task.service_labels
    )


def same_version(one: ServiceSpec, other: ServiceSpec, *, placed_alike: bool = True) -> bool:
    """Return whether two specs ask for the same tasks; without `placed_alike`, wherever these may run."""
    made, asked = (task_with_defaults(task_spec(Service(id="", spec=spec))) for spec in (one, other))
    return (
        made == (asked if placed_alike else msgspec.structs.replace(asked, placement=made.placement))
        and container_settings(one.labels) == container_settings(other.labels)
        and _bound(one.endpoint_spec, one.labels) == _bound(other.endpoint_spec, other.labels)
    )


def _at_a_glance(spec: TaskSpec) -> tuple[int, str]:
    """What most updates change. It has no defaults, which take long to fill in for thousands of tasks."""
    return spec.force_update, spec.image


def _bound(
    spec: EndpointSpec | None, labels: Mapping[str, str] | None
) -> tuple[str, bool, tuple[PortConfig, ...]]:
    """What of an endpoint spec is built into a task: mode, being in the mesh, ports of its own host."""
    routed = is_routed(labels)
    if spec is None:
        return "vip", routed, ()
    ports = spec.ports or []
    host = tuple(port for port in ports if port.publish_mode == "host")
    return spec.mode or "vip", routed or len(host) < len(ports), host


def image_id(image: str) -> str:
    """Return an image's digest, or its name if it has none: one build may have a name for each service."""
    return image.rpartition("@")[2]
