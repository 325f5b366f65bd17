"""Translates a task into the spec of its sandbox, which the network plane creates."""

from collections.abc import Mapping

from cluster.api.deployments import SAFE
from cluster.extensions.container import container_options
from cluster.extensions.network_policy import policy as network_policy
from cluster.extensions.publish import places
from cluster.networks.drivers import BRIDGE, HOST, NONE
from cluster.objects import Task
from cluster.protocol.dataplane import NetworkRecord
from cluster.spec import ContainerSpec, PortConfig
from cluster.values.container_ids import container_id
from cluster.values.ports import Protocol
from cluster.values.stack_label import DEFAULTS, STACK
from netplane.model import DNS, Attachment, HostPort, Mode, SandboxSpec
from netplane.sandbox.resolv import servers_behind_stub
from worker.agent.execution.container import extra_hosts
from worker.interface_options import interface_options
from worker.model.container import may_change_routes

Networks = Mapping[str, NetworkRecord]


def drivers_of(task: Task, networks: Networks) -> set[str]:
    """Return the drivers of those of a task's networks that the node knows."""
    return {networks[each.network_id].driver for each in task.networks if each.network_id in networks}


def host_mode_ports(task: Task) -> list[PortConfig]:
    """Return the ports that a task publishes on its own node alone."""
    ports = task.endpoint.spec.ports or () if task.endpoint else ()
    return [port for port in ports if port.publish_mode == "host"]


def sandbox_spec(task: Task, networks: Networks, hostname: str) -> SandboxSpec:
    """Return the spec of a task's sandbox, without a user namespace."""
    spec, labels = task.spec.container_spec or ContainerSpec(), task.service_labels
    drivers = drivers_of(task, networks)
    mode = Mode.HOST if HOST in drivers else Mode.NONE if NONE in drivers else Mode.PRIVATE
    privileged = container_options(labels).privileged
    own_routes = may_change_routes(spec.capability_add or (), privileged=privileged)
    tunnels_others = own_routes and task.expectation is not None and task.expectation.has_followers
    return SandboxSpec(
        id=container_id(task.id),
        hostname=hostname,
        mode=mode,
        attachments=_attachments(task, networks) if mode is Mode.PRIVATE else (),
        host_ports=_host_ports(task) if mode is Mode.PRIVATE else (),
        dns=_dns(spec, tunnels_others=tunnels_others),
        task_id=task.id,
        service_id=task.service_id,
        stack=labels.get(STACK, ""),
        allow=network_policy(labels),
        extra_hosts=extra_hosts(spec),
        own_routes=own_routes,
        without_ingress_route6=tunnels_others,
        one_name_address=DEFAULTS in labels,
        steady_retries=labels.get(DEFAULTS) == SAFE,
    )


def _attachments(task: Task, networks: Networks) -> tuple[Attachment, ...]:
    # The predefined bridge is each node's own. Other networks of that driver are made for the cluster.
    predefined = {id for id, record in networks.items() if record.name == BRIDGE}
    return tuple(
        Attachment(
            network_id=BRIDGE if each.network_id in predefined else each.network_id,
            address=each.addresses[0] if each.addresses else "",
            aliases=each.aliases,
            **interface_options(each.driver_opts),
        )
        for each in task.networks
    ) or (Attachment(network_id=BRIDGE),)


def _host_ports(task: Task) -> tuple[HostPort, ...]:
    return tuple(
        HostPort(
            protocol=Protocol(port.protocol),
            published=port.published_port,
            target=port.target_port,
            at=places(task.service_labels, port.protocol, port.published_port),
        )
        for port in host_mode_ports(task)
    )


def _dns(spec: ContainerSpec, *, tunnels_others: bool) -> DNS:
    given = spec.dns_config
    servers = tuple(given.nameservers or ()) if given else ()
    if tunnels_others and not servers:
        servers = servers_behind_stub()  # the host's stub resolver would ask around the tunnel
    return DNS(
        servers=servers,
        search=tuple(given.search or ()) if given else (),
        options=tuple(given.options or ()) if given else (),
    )
