"""Decides which services are cut over together, in which order, and which wait for data. It does no I/O."""

from collections.abc import Collection, Iterator, Mapping

from shoal.client.engine.requests import Json
from shoal.tools.migrate.swarm import network_names

_NODES_OWN = {"host", "bridge", "none"}
_REMOTE = ("nfs", "nfs4", "cifs", "smb3", "glusterfs", "ceph")
_SOCKETS = ("/run/", "/var/run/", "/dev/", "/proc", "/sys")


def groups(services: Mapping[str, Json], chosen: Collection[str]) -> list[list[str]]:
    """Group the chosen services: those that share a network are in one group.

    In a group, services that are reached from outside come last.
    """
    rest = sorted(chosen)
    grouped = []
    while rest:
        group, reached = [], [rest.pop(0)]
        while reached:
            group.append(name := reached.pop())
            near = [other for other in rest if _networks(services[other]) & _networks(services[name])]
            rest = [other for other in rest if other not in near]
            reached += near
        grouped.append(sorted(group, key=lambda name: (published(services[name]), name)))
    return grouped


def left_behind(services: Mapping[str, Json], chosen: Collection[str]) -> list[str]:
    """Return the services that are not chosen but share a network with chosen ones, also indirectly."""
    near = (group for group in groups(services, services) if set(group) & set(chosen))
    return sorted({name for group in near for name in group} - set(chosen))


def published(service: Json) -> bool:
    """Return whether a service publishes ports."""
    return bool((service.get("EndpointSpec") or {}).get("Ports"))


def _networks(service: Json) -> set[str]:
    return set(network_names(service)) - _NODES_OWN


def data(service: Json) -> Iterator[str]:
    """Return the local volumes and host folders that a service writes to, which are not migrated."""
    for mount in (service["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or ():
        source = str(mount.get("Source") or "")
        if not source or mount.get("ReadOnly"):
            continue
        driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
        remote = (driver.get("Options") or {}).get("type") in _REMOTE
        volume = mount.get("Type") == "volume" and not remote
        folder = mount.get("Type") == "bind" and not source.startswith(_SOCKETS)
        if volume or folder:
            yield f"{'volume' if volume else 'folder'} {source}"
