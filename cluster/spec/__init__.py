"""Specs hold the desired state of objects, in the Docker Engine API's own shape (reference 1.50).

Durations are integer nanoseconds, sizes bytes, CPUs billionths of a core, as on the wire. A field's default
is Go's zero value, so that an omitted field decodes as dockerd would read it; `cluster.spec.effective` fills
in what SwarmKit fills in. Unknown fields are ignored, as dockerd ignores them.
"""

from cluster.spec.base import AnyCase as AnyCase
from cluster.spec.base import DriverConfig as DriverConfig
from cluster.spec.base import Labels as Labels
from cluster.spec.base import Spec as Spec
from cluster.spec.container import AppArmorOptions as AppArmorOptions
from cluster.spec.container import BindOptions as BindOptions
from cluster.spec.container import ClusterOptions as ClusterOptions
from cluster.spec.container import ConfigReference as ConfigReference
from cluster.spec.container import ContainerSpec as ContainerSpec
from cluster.spec.container import CredentialSpec as CredentialSpec
from cluster.spec.container import DNSConfig as DNSConfig
from cluster.spec.container import FileTarget as FileTarget
from cluster.spec.container import HealthConfig as HealthConfig
from cluster.spec.container import ImageOptions as ImageOptions
from cluster.spec.container import Mount as Mount
from cluster.spec.container import Privileges as Privileges
from cluster.spec.container import SeccompOptions as SeccompOptions
from cluster.spec.container import SecretReference as SecretReference
from cluster.spec.container import SELinuxContext as SELinuxContext
from cluster.spec.container import TmpfsOptions as TmpfsOptions
from cluster.spec.container import Ulimit as Ulimit
from cluster.spec.container import VolumeOptions as VolumeOptions
from cluster.spec.network import IPAM as IPAM
from cluster.spec.network import IPAMConfig as IPAMConfig
from cluster.spec.network import NetworkReference as NetworkReference
from cluster.spec.network import NetworkSpec as NetworkSpec
from cluster.spec.service import EndpointSpec as EndpointSpec
from cluster.spec.service import GlobalJobMode as GlobalJobMode
from cluster.spec.service import GlobalMode as GlobalMode
from cluster.spec.service import PortConfig as PortConfig
from cluster.spec.service import ReplicatedJobMode as ReplicatedJobMode
from cluster.spec.service import ReplicatedMode as ReplicatedMode
from cluster.spec.service import ServiceMode as ServiceMode
from cluster.spec.service import ServiceSpec as ServiceSpec
from cluster.spec.service import UpdateConfig as UpdateConfig
from cluster.spec.settings import CAConfig as CAConfig
from cluster.spec.settings import ClusterSpec as ClusterSpec
from cluster.spec.settings import ConfigSpec as ConfigSpec
from cluster.spec.settings import DispatcherConfig as DispatcherConfig
from cluster.spec.settings import EncryptionConfig as EncryptionConfig
from cluster.spec.settings import ExternalCA as ExternalCA
from cluster.spec.settings import NodeSpec as NodeSpec
from cluster.spec.settings import OrchestrationConfig as OrchestrationConfig
from cluster.spec.settings import RaftConfig as RaftConfig
from cluster.spec.settings import SecretSpec as SecretSpec
from cluster.spec.settings import TaskDefaults as TaskDefaults
from cluster.spec.task import DiscreteResource as DiscreteResource
from cluster.spec.task import GenericResource as GenericResource
from cluster.spec.task import Limits as Limits
from cluster.spec.task import NamedResource as NamedResource
from cluster.spec.task import NetworkAttachmentConfig as NetworkAttachmentConfig
from cluster.spec.task import Placement as Placement
from cluster.spec.task import PlacementPreference as PlacementPreference
from cluster.spec.task import Platform as Platform
from cluster.spec.task import ResourceRequirements as ResourceRequirements
from cluster.spec.task import Resources as Resources
from cluster.spec.task import RestartPolicy as RestartPolicy
from cluster.spec.task import SpreadOver as SpreadOver
from cluster.spec.task import TaskSpec as TaskSpec
from cluster.spec.volume import AccessMode as AccessMode
from cluster.spec.volume import BlockVolume as BlockVolume
from cluster.spec.volume import CapacityRange as CapacityRange
from cluster.spec.volume import ClusterVolumeSpec as ClusterVolumeSpec
from cluster.spec.volume import MountVolume as MountVolume
from cluster.spec.volume import Topology as Topology
from cluster.spec.volume import TopologyRequirement as TopologyRequirement
from cluster.spec.volume import VolumeSecret as VolumeSecret
from cluster.spec.volume import VolumeSpec as VolumeSpec
