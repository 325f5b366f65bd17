"""Adapters for stored objects."""

from cluster.objects.node import CSIDriver, EngineDescription, NodeDescription, NodeEncryption
from cluster.spec import Platform, Resources

_EMPTY = NodeDescription()


def node_description(
    cls: type[NodeDescription],
    hostname: str = "",
    platform: Platform = _EMPTY.platform,
    resources: Resources = _EMPTY.resources,
    engine: EngineDescription = _EMPTY.engine,
    csi: tuple[str, ...] = (),
    encryption: NodeEncryption = _EMPTY.encryption,
    *,
    unknown_fields: bytes = b"",
) -> NodeDescription:
    drivers = tuple(CSIDriver(name=name) for name in csi)
    return cls(hostname, platform, resources, engine, drivers, encryption, unknown_fields=unknown_fields)


def _csi(description: NodeDescription) -> tuple[str, ...]:
    return tuple(driver.name for driver in description.csi_drivers)


csi = property(_csi)
