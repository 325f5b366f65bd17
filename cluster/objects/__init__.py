"""A cluster object has an id, a version, timestamps, a spec (desired state) and a status (actual state).

Frozen: a change is a new object (`msgspec.structs.replace`). Timestamps are nanoseconds since the epoch.
`version` is the Raft index of the object's last write; a write names the version it read.
"""

from cluster.objects.audit import AuditRecord
from cluster.objects.base import Record, StoreObject
from cluster.objects.cluster import AcmeAccount, Cluster, JoinTokens, KeyEpochs, RootCA, RootRotation
from cluster.objects.cluster_image import ClusterImage
from cluster.objects.floating_address import FloatingAddress
from cluster.objects.network import Network, Subnet
from cluster.objects.node import (
    ContainerAttachment,
    CSIDriver,
    EngineDescription,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeEncryption,
    NodeStatus,
    NodeSubnet,
    NodeTLSInfo,
    TakenPort,
)
from cluster.objects.payloads import Config, Secret
from cluster.objects.quota import Quota, quota_of
from cluster.objects.replicated_volume import (
    SYNC_VOLUMES,
    VOLUME_LEASES,
    Failover,
    LeftBehind,
    Mirror,
    ReplicatedVolume,
    SetAside,
    Verification,
    VolumeCopy,
)
from cluster.objects.service import (
    Endpoint,
    GoodVersion,
    JobProblem,
    JobStatus,
    Rollout,
    Service,
    UpdateStatus,
    VirtualIP,
)
from cluster.objects.task import (
    ContainerStatus,
    NetworkAttachment,
    OneOff,
    RestartHistory,
    Task,
    TaskStatus,
    VolumeAttachment,
)
from cluster.objects.user import EVERYBODY, User, by_certificate, by_token
from cluster.objects.volume import Publication, PublishState, Volume, VolumeInfo

AnyObject = (
    Node
    | Service
    | Task
    | Network
    | Secret
    | Config
    | Cluster
    | AuditRecord
    | Volume
    | ReplicatedVolume
    | ClusterImage
)
LATER_KINDS = (AuditRecord.kind, Volume.kind, ReplicatedVolume.kind)
"""Managers of the first release stop at objects of these kinds. Each manager reports the kinds it knows."""

__all__ = [
    "EVERYBODY",
    "LATER_KINDS",
    "SYNC_VOLUMES",
    "VOLUME_LEASES",
    "AcmeAccount",
    "AnyObject",
    "AuditRecord",
    "CSIDriver",
    "Cluster",
    "ClusterImage",
    "Config",
    "ContainerAttachment",
    "ContainerStatus",
    "Endpoint",
    "EngineDescription",
    "Failover",
    "FloatingAddress",
    "GoodVersion",
    "JobProblem",
    "JobStatus",
    "JoinTokens",
    "KeyEpochs",
    "LeftBehind",
    "ManagerStatus",
    "Mirror",
    "Network",
    "NetworkAttachment",
    "Node",
    "NodeDescription",
    "NodeEncryption",
    "NodeStatus",
    "NodeSubnet",
    "NodeTLSInfo",
    "OneOff",
    "Publication",
    "PublishState",
    "Quota",
    "Record",
    "ReplicatedVolume",
    "RestartHistory",
    "Rollout",
    "RootCA",
    "RootRotation",
    "Secret",
    "Service",
    "SetAside",
    "StoreObject",
    "Subnet",
    "TakenPort",
    "Task",
    "TaskStatus",
    "UpdateStatus",
    "User",
    "Verification",
    "VirtualIP",
    "Volume",
    "VolumeAttachment",
    "VolumeCopy",
    "VolumeInfo",
    "by_certificate",
    "by_token",
    "quota_of",
]
