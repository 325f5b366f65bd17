"""Finds a trace's source: a local or remote container or task, the host, or an outside client."""

from dataclasses import dataclass

from cluster.errors import NotFound
from cluster.protocol.dataplane import EndpointRecord
from netplane.model import SandboxRecord
from netplane.names.zones import served_networks
from netplane.trace.model import Scene

HOST, OUTSIDE = "host", "outside"


@dataclass(frozen=True)
class Source:
    """A source is a trace's sender. It has a `sandbox` if it is on this node; `networks` are those known."""

    title: str
    networks: tuple[str, ...] = ()
    sandbox: SandboxRecord | None = None
    elsewhere: EndpointRecord | None = None
    outside: bool = False  # no container, and not this node either

    @property
    def is_host(self) -> bool:
        """Return whether this node itself is the sender."""
        return self.sandbox is None and self.elsewhere is None and not self.outside

    @property
    def service_id(self) -> str:
        """Return the service that the sender is a task of; "" if there is none."""
        if self.sandbox is not None:
            return self.sandbox.spec.service_id
        return self.elsewhere.service_id if self.elsewhere is not None else ""

    @property
    def task_id(self) -> str:
        """Return the task that the sender is; "" if it is none."""
        if self.sandbox is not None:
            return self.sandbox.spec.task_id
        return self.elsewhere.task_id if self.elsewhere is not None else ""

    @property
    def resolvable(self) -> tuple[str, ...]:
        """Return the networks in which the sender resolves names."""
        return served_networks(self.sandbox) if self.sandbox is not None else self.networks


def find_source(scene: Scene, name: str) -> Source:
    """Return the source with this name or id. Raises NotFound if this node knows none."""
    if name in (HOST, OUTSIDE):
        return Source("this node") if name == HOST else Source("a client outside", outside=True)
    matches = [record for record in scene.sandboxes.values() if name in _names(scene, record)]
    matches = matches or [
        record
        for record in scene.sandboxes.values()
        if len(name) > 3 and (record.sandbox.id.startswith(name) or record.spec.task_id.startswith(name))
    ]
    services = {service.service_id for _, service in scene.services(name)}
    matches = matches or [each for each in scene.sandboxes.values() if each.spec.service_id in services]
    if matches:
        record = matches[0]
        return Source(scene.title(record), record.networks, record)
    for network_id in scene.records.networks:
        for endpoint in scene.records.endpoints(network_id):
            known = (endpoint.task_name, endpoint.task_name.rpartition(".")[0], endpoint.task_id)
            if name in known or endpoint.service_id in services:
                networks = tuple(
                    each
                    for each, record in scene.records.networks.items()
                    if not record.ingress
                    and any(other.task_id == endpoint.task_id for other in scene.records.endpoints(each))
                )
                return Source(endpoint.task_name, networks, elsewhere=endpoint)
    raise NotFound(
        f"no container, task or service {name} in the networks that this node knows: give the name or id of "
        "one that runs here, or host, or outside",
    )


def _names(scene: Scene, record: SandboxRecord) -> set[str]:
    names = {record.sandbox.id, record.sandbox.id[:12], record.spec.hostname, record.spec.task_id}
    for attachment in record.spec.attachments:
        names.update(attachment.names)
    title = scene.title(record)
    names.update((title, title.rpartition(".")[0]))
    return names - {""}
