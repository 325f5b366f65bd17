"""Declares the fields of CSI's messages that Shoal reads or writes, by number.

Source: csi.proto in github.com/container-storage-interface/spec (Apache License 2.0), version 1. What is not
listed is passed over by protobuf's rules.
"""

from typing import Any

from worker.protobuf import messages

_FIELDS = {
    "Nothing": "",
    "Bool": "value=1:bool",
    "Readiness": "ready=1:Bool",
    "Type": "type=1:int",
    "PluginCapability": "service=1:Type",
    "PluginCapabilities": "capabilities=1:*PluginCapability",
    "Capability": "rpc=1:Type",
    "Capabilities": "capabilities=1:*Capability",
    "Topology": "segments=1:map",
    "NodeInfo": "node_id=1 max_volumes=2:int topology=3:Topology",
    "Mount": "fs_type=1 flags=2:*",
    "AccessMode": "mode=1:int",
    "VolumeCapability": "block=1:Nothing mount=2:Mount access_mode=3:AccessMode",
    "CapacityRange": "required_bytes=1:int limit_bytes=2:int",
    "TopologyRequirement": "requisite=1:*Topology preferred=2:*Topology",
    "CreateVolume": "name=1 capacity=2:CapacityRange capabilities=3:*VolumeCapability parameters=4:map "
    "secrets=5:map topology=7:TopologyRequirement",
    "Volume": "capacity_bytes=1:int volume_id=2 context=3:map topology=5:*Topology",
    "VolumeCreated": "volume=1:Volume",
    "DeleteVolume": "volume_id=1 secrets=2:map",
    "Confirmed": "context=1:map capabilities=2:*VolumeCapability",
    "ValidateVolume": "volume_id=1 context=2:map capabilities=3:*VolumeCapability parameters=4:map "
    "secrets=5:map",
    "Validated": "confirmed=1:Confirmed message=2",
    "ControllerPublish": "volume_id=1 node_id=2 capability=3:VolumeCapability readonly=4:bool secrets=5:map "
    "context=6:map",
    "ControllerPublished": "context=1:map",
    "ControllerUnpublish": "volume_id=1 node_id=2 secrets=3:map",
    "NodeStage": "volume_id=1 publish_context=2:map staging_path=3 capability=4:VolumeCapability "
    "secrets=5:map context=6:map",
    "NodeUnstage": "volume_id=1 staging_path=2",
    "NodePublish": "volume_id=1 publish_context=2:map staging_path=3 target_path=4 "
    "capability=5:VolumeCapability readonly=6:bool secrets=7:map context=8:map",
    "NodeUnpublish": "volume_id=1 target_path=2",
}

wire: Any = messages("shoal.csi", _FIELDS)
"""This namespace has a class for each message."""
