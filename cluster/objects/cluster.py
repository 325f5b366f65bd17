"""The cluster object holds the cluster's settings, root CA and keys."""

from typing import ClassVar

from cluster.defaults import DATA_PATH_PORT
from cluster.objects.acme import AcmeState
from cluster.objects.ancestry import Ancestry
from cluster.objects.backup import Backups
from cluster.objects.base import Record, StoreObject
from cluster.objects.floating_address import FloatingAddress
from cluster.objects.ingress import Ingress
from cluster.objects.notifications import Channel
from cluster.objects.quota import Quota
from cluster.objects.restore import FinishedRestore, Restore
from cluster.objects.user import User
from cluster.spec import ClusterSpec


class JoinTokens(Record, frozen=True):
    """Workers and managers join the cluster with these tokens."""

    worker: str = ""
    manager: str = ""


class RootRotation(Record, frozen=True):
    """A CA rotation holds the new root (PEM). `cross_signed` is its key, signed by the current root.

    It signs already; it is trusted alone when all nodes have certificates of its own.
    """

    certificate: bytes = b""
    key: bytes = b""
    cross_signed: bytes = b""


class RootCA(Record, frozen=True):
    """The root CA has a PEM certificate and key, and the certificate's SHA-256.

    Without a key a CA outside the cluster signs. `forced`: the spec's ForceRotate that was last heeded.
    """

    certificate: bytes = b""
    key: bytes = b""
    digest: str = ""
    join_tokens: JoinTokens = JoinTokens()
    rotation: RootRotation | None = None
    forced: int = 0


class KeyEpochs(Record, frozen=True):
    """Encrypted networks use the keys of all epochs from `oldest` to `newest`.

    0: there was no encrypted network yet. `removed`: how many nodes had been removed from the cluster when
    the newest began.
    """

    newest: int = 0
    oldest: int = 0
    since: int = 0  # when the newest began, by the leader's clock
    because: str = ""
    removed: int = 0
    asked: bool = False  # somebody wants a new epoch as soon as may be

    @property
    def in_force(self) -> tuple[int, ...]:
        """Return the epochs, oldest first."""
        return tuple(range(self.oldest, self.newest + 1)) if self.newest else ()


class AcmeAccount(Record, frozen=True):
    """The cluster has this account, with its key (PEM), at the ACME server of this directory URL."""

    directory: str = ""
    key: bytes = b""
    thumbprint: str = ""


class Cluster(StoreObject, frozen=True):
    """The cluster object holds settings and secrets; exactly one exists, named `default`."""

    kind: ClassVar[str] = "cluster"
    spec: ClusterSpec = ClusterSpec()
    root_ca: RootCA = RootCA()
    default_address_pool: tuple[str, ...] = ("10.0.0.0/8",)
    subnet_size: int = 24
    data_path_port: int = DATA_PATH_PORT
    removed_nodes: tuple[str, ...] = ()  # node ids whose certificates are no longer honoured
    unlock_key: str = ""  # with autolock: what locks the managers' files at rest
    generation: int = 0  # how many times a new cluster was forced, by the state; Raft counts, too
    key_epochs: KeyEpochs = KeyEpochs()
    users: tuple[User, ...] = ()
    removed_users: tuple[str, ...] = ()  # names whose certificates count for nothing, the latest last
    acme: AcmeAccount = AcmeAccount()
    acme_state: AcmeState = AcmeState()
    heartbeat_fixed: bool = False  # a user chose the spec's period, also if it is SwarmKit's default
    restore: Restore | None = None
    quotas: tuple[Quota, ...] = ()
    floating_addresses: tuple[FloatingAddress, ...] = ()
    ingress: Ingress = Ingress()
    bounded_logs: bool = False  # only 0.5.0 reads it
    backups: Backups | None = None
    channels: tuple[Channel, ...] = ()
    format: int = 0  # see formats.py; the first two store none
    host_names: dict[str, str] = {}  # of replicas that keep an unusual one (manager.data.host_names)
    illegal_volume_changes: dict[str, str] = {}  # by volume name (manager.replicated_volumes.checker)
    foreign_data: dict[str, tuple[str, ...]] = {}
    """By service name: the `foreign_mounts` that its guarded tasks have reported (manager.data.claims)."""
    ancestry: Ancestry = Ancestry()
    finished_restores: tuple[FinishedRestore, ...] = ()  # the latest last (manager.restores.finished)

    @property
    def undoable_restores(self) -> tuple[FinishedRestore, ...]:
        """Return the finished restores that still say what they have changed, the latest last."""
        return tuple(each for each in self.finished_restores if each.origin.has_changes)
