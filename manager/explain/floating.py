"""A port that leads only to a node's own tasks is refused at a floating address whose holder has none."""

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address, ip_network

from cluster.extensions.publish import POLICY_LABEL, Policy, is_interface, places, policy
from cluster.objects import FloatingAddress, Service
from cluster.states import TaskState
from manager.explain.formatting import host
from manager.store import View

FLOATING_ADVICE = (
    "For clients of the floating address, publish the port in ingress mode with the policy local-first, "
    "or run a task on each node that may hold the address."
)


def refused_at_floating(view: View, service: Service) -> Iterator[str]:
    """Yield a sentence for each floating address and cause that has ports of a running service refused."""
    cluster, labels = view.cluster(), service.spec.labels
    if cluster is None or not cluster.floating_addresses or service.endpoint is None:
        return
    tasks = view.tasks_of_service(service.id)
    nodes = {task.node_id for task in tasks if task.status.state == task.desired_state == TaskState.RUNNING}
    for floating in cluster.floating_addresses:
        if not nodes or not floating.holder or floating.holder in nodes:
            continue
        refused: dict[str, list[str]] = {}
        for port in service.endpoint.ports:
            protocol, number = port.protocol or "tcp", port.published_port
            in_host_mode = port.publish_mode == "host"
            local = in_host_mode or policy(labels, protocol, number) is Policy.LOCAL
            if number and local and _is_open_at(floating, places(labels, protocol, number)):
                cause = "mode=host" if in_host_mode else f"{POLICY_LABEL}=local"
                refused.setdefault(cause, []).append(f"{number}/{protocol}")
        for cause, ports in refused.items():
            more = f" and {len(ports) - 1} more are" if ports[1:] else " is"
            yield (
                f"port {ports[0]}{more} refused at floating address {floating.address}: its holder, "
                f"node {host(view, floating.holder)}, runs no task of the service, "
                f"and {cause} leads to no other node"
            )


def _is_open_at(floating: FloatingAddress, allowed: tuple[str, ...]) -> bool:
    """Managers don't know which interface a holder chooses, so any but the loopback may be the one."""
    for place in allowed:
        if is_interface(place) and place != "lo" and floating.interface in ("", place):
            return True
        with suppress(ValueError):
            if ip_address(floating.address) in ip_network(place, strict=False):
                return True
    return not allowed
