"""Calls a CSI driver's controller service, to create volumes and publish them to nodes."""

from typing import Any

from cluster.objects import VolumeInfo
from cluster.protocol.csi import Order, Outcome, Verb
from cluster.spec import Topology, VolumeSpec
from worker.csi.driver import CONTROLLER, CREATES, PUBLISHES, Driver
from worker.csi.errors import DriverError
from worker.csi.messages import wire

HANDLE = "shoal.volume-handle"
"""This option names an existing volume by its id at the driver, like Kubernetes' `volumeHandle`."""

_ON_ONE_NODE = {"readonly": 2}
_ON_MANY = {"readonly": 3, "onewriter": 4, "all": 5}
_SINGLE_NODE_WRITER = 1


def capability(spec: VolumeSpec) -> Any:
    """Return the CSI VolumeCapability for a volume's access mode."""
    access = spec.access
    modes = _ON_ONE_NODE if access.one_node else _ON_MANY
    mode = modes.get(access.sharing, _SINGLE_NODE_WRITER)
    told = wire.VolumeCapability(access_mode=wire.AccessMode(mode=mode))
    if access.block_volume is not None:
        told.block.SetInParent()
    else:
        mount = access.mount_volume
        told.mount.CopyFrom(
            wire.Mount(fs_type=mount.fs_type, flags=mount.mount_flags or ()) if mount else wire.Mount()
        )
    return told


def read_only(spec: VolumeSpec) -> bool:
    """Return whether a volume's access mode is read-only."""
    return spec.access.sharing == "readonly"


async def carry_out(driver: Driver, order: Order) -> Outcome:
    """Run a request on the driver's controller service, if it has one. Raises DriverError."""
    match order.verb:
        case Verb.CREATE:
            return Outcome(info=await _create(driver, order))
        case Verb.DELETE if _provisioned(driver, order.spec):
            request = wire.DeleteVolume(volume_id=order.volume_id, secrets=order.secrets)
            await driver.call(CONTROLLER, "DeleteVolume", request, wire.Nothing)
        case Verb.PUBLISH if PUBLISHES in driver.controller:
            request = wire.ControllerPublish(
                volume_id=order.volume_id,
                node_id=order.node,
                capability=capability(order.spec),
                secrets=order.secrets,
                context=order.context,
            )
            answer = await driver.call(
                CONTROLLER, "ControllerPublishVolume", request, wire.ControllerPublished
            )
            return Outcome(context=dict(answer.context))
        case Verb.UNPUBLISH if PUBLISHES in driver.controller:
            request = wire.ControllerUnpublish(
                volume_id=order.volume_id, node_id=order.node, secrets=order.secrets
            )
            await driver.call(CONTROLLER, "ControllerUnpublishVolume", request, wire.Nothing)
    return Outcome()


def _provisioned(driver: Driver, spec: VolumeSpec) -> bool:
    """Whether the driver makes the volume for the cluster, and so deletes it. Others' volumes stay theirs."""
    return CREATES in driver.controller and HANDLE not in (spec.driver_opts or {})


async def _create(driver: Driver, order: Order) -> VolumeInfo:
    """The new volume, or the one that the driver has already."""
    spec = order.spec
    if not _provisioned(driver, spec):
        return await _existing(driver, order)
    capacity, places = spec.cluster.capacity_range, spec.cluster.accessibility_requirements
    request = wire.CreateVolume(
        name=spec.name,
        capabilities=[capability(spec)],
        parameters=spec.driver_opts or {},
        secrets=order.secrets,
    )
    if capacity is not None and (capacity.required_bytes or capacity.limit_bytes):
        request.capacity.required_bytes = capacity.required_bytes
        request.capacity.limit_bytes = capacity.limit_bytes
    if places is not None and (places.requisite or places.preferred):
        if not driver.places:
            raise DriverError(
                f"driver {driver.name} supports no topology: leave the required and preferred one out",
                refused=True,
            )
        request.topology.requisite.extend(map(_place, places.requisite or ()))
        request.topology.preferred.extend(map(_place, places.preferred or ()))
    made = (await driver.call(CONTROLLER, "CreateVolume", request, wire.VolumeCreated)).volume
    if not made.volume_id:
        raise DriverError(f"driver {driver.name}: CreateVolume: its answer names no volume")
    return VolumeInfo(
        volume_id=made.volume_id,
        capacity_bytes=made.capacity_bytes,
        context=dict(made.context),
        topology=tuple(dict(each.segments) for each in made.topology),
    )


def _place(place: Topology) -> Any:
    return wire.Topology(segments=place.segments or {})


async def _existing(driver: Driver, order: Order) -> VolumeInfo:
    """A volume that was made by others. No CreateVolume tells its context, so its options are that."""
    context = dict(order.spec.driver_opts or {})
    volume = VolumeInfo(volume_id=context.pop(HANDLE, order.spec.name), context=context)
    if not volume.volume_id:
        raise DriverError(f"option {HANDLE} is empty: write the volume's id at {driver.name}", refused=True)
    if driver.controller:
        await _validate(driver, order, volume)
    return volume


async def _validate(driver: Driver, order: Order, volume: VolumeInfo) -> None:
    """See whether a volume that was made by others is there, and can be used like this."""
    request = wire.ValidateVolume(
        volume_id=volume.volume_id,
        context=volume.context,
        capabilities=[capability(order.spec)],
        parameters=volume.context,
        secrets=order.secrets,
    )
    said = await driver.call(CONTROLLER, "ValidateVolumeCapabilities", request, wire.Validated)
    if not said.HasField("confirmed"):
        reason = said.message or "the volume can't be used like this"
        raise DriverError(f"driver {driver.name}: {reason}", refused=True)
