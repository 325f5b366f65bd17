"""A cluster object has an id, a version, timestamps, a spec (desired state) and a status (actual state).

Frozen: a change is a new object (`msgspec.structs.replace`). Timestamps are nanoseconds since the epoch.
`version` is the Raft index of the object's last write; a write names the version it read.
"""

from cluster.objects.audit import AuditRecord as AuditRecord
from cluster.objects.base import Record as Record
from cluster.objects.base import StoreObject as StoreObject
from cluster.objects.cluster import AcmeAccount as AcmeAccount
from cluster.objects.cluster import Cluster as Cluster
from cluster.objects.cluster import JoinTokens as JoinTokens
from cluster.objects.cluster import KeyEpochs as KeyEpochs
from cluster.objects.cluster import RootCA as RootCA
from cluster.objects.cluster import RootRotation as RootRotation
from cluster.objects.cluster_image import ClusterImage as ClusterImage
from cluster.objects.data_claim import DataClaim as DataClaim
from cluster.objects.data_move import DataMove as DataMove
from cluster.objects.deployment import Deployment as Deployment
from cluster.objects.deployment import DeploymentStep as DeploymentStep
from cluster.objects.deployment import StackExpiry as StackExpiry
from cluster.objects.deployment import StackRemoval as StackRemoval
from cluster.objects.floating_address import FloatingAddress as FloatingAddress
from cluster.objects.network import Network as Network
from cluster.objects.network import Subnet as Subnet
from cluster.objects.node import ClosedPorts as ClosedPorts
from cluster.objects.node import ContainerAttachment as ContainerAttachment
from cluster.objects.node import CSIDriver as CSIDriver
from cluster.objects.node import EngineDescription as EngineDescription
from cluster.objects.node import ManagerStatus as ManagerStatus
from cluster.objects.node import Node as Node
from cluster.objects.node import NodeDescription as NodeDescription
from cluster.objects.node import NodeEncryption as NodeEncryption
from cluster.objects.node import NodeStatus as NodeStatus
from cluster.objects.node import NodeSubnet as NodeSubnet
from cluster.objects.node import NodeTLSInfo as NodeTLSInfo
from cluster.objects.node import TakenPort as TakenPort
from cluster.objects.payloads import Config as Config
from cluster.objects.payloads import Secret as Secret
from cluster.objects.payloads import Variables as Variables
from cluster.objects.quota import Quota as Quota
from cluster.objects.quota import quota_of as quota_of
from cluster.objects.replicated_volume import SYNC_VOLUMES as SYNC_VOLUMES
from cluster.objects.replicated_volume import Failover as Failover
from cluster.objects.replicated_volume import LeftBehind as LeftBehind
from cluster.objects.replicated_volume import Mirror as Mirror
from cluster.objects.replicated_volume import ReplicatedVolume as ReplicatedVolume
from cluster.objects.replicated_volume import SetAside as SetAside
from cluster.objects.replicated_volume import Verification as Verification
from cluster.objects.replicated_volume import VolumeCopy as VolumeCopy
from cluster.objects.service import Endpoint as Endpoint
from cluster.objects.service import GoodVersion as GoodVersion
from cluster.objects.service import JobProblem as JobProblem
from cluster.objects.service import JobStatus as JobStatus
from cluster.objects.service import Rollout as Rollout
from cluster.objects.service import Service as Service
from cluster.objects.service import UpdateStatus as UpdateStatus
from cluster.objects.service import VirtualIP as VirtualIP
from cluster.objects.stacks.stack import Stack as Stack
from cluster.objects.task import ContainerStatus as ContainerStatus
from cluster.objects.task import NetworkAttachment as NetworkAttachment
from cluster.objects.task import OneOff as OneOff
from cluster.objects.task import RestartHistory as RestartHistory
from cluster.objects.task import Task as Task
from cluster.objects.task import TaskStatus as TaskStatus
from cluster.objects.task import VolumeAttachment as VolumeAttachment
from cluster.objects.user import EVERYBODY as EVERYBODY
from cluster.objects.user import User as User
from cluster.objects.user import by_certificate as by_certificate
from cluster.objects.user import by_token as by_token
from cluster.objects.volume import Publication as Publication
from cluster.objects.volume import PublishState as PublishState
from cluster.objects.volume import Volume as Volume
from cluster.objects.volume import VolumeInfo as VolumeInfo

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
    | Deployment
    | DeploymentStep
    | Variables
    | DataClaim
    | DataMove
    | Stack
    | StackExpiry
    | StackRemoval
)
