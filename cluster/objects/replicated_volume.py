"""A replicated volume's data moves with its task from node to node, and other nodes keep copies."""

from typing import ClassVar

from msgspec.structs import replace

from cluster.objects.base import Record, StoreObject
from cluster.objects.data_claim import DatabaseRun
from cluster.seams import SECOND

SYNC_VOLUMES = "sync_volumes"
"""A node with this in `knows` has all that synchronous replication needs."""
MAX_SKIPPED = 16
UNKNOWN_OWNER = "unknown"
"""This replaces the owner's id once the recorded owner has reported that it lacks the current data."""


class VolumeCopy(Record, frozen=True):
    """A volume copy is a node's complete copy of the data as of `at` (ns, by the managers' clocks)."""

    node_id: str
    at: int
    newer: bool = False
    """The copy may be newer than `at`: the node was allowed to copy for a task that then did not start."""
    released: int = 0
    """This is the volume's `lost_at` once this node's promises to the owner expire: it may take over."""


class LeftBehind(Record, frozen=True):
    """A left-behind folder has the data as of `at`; it is no longer updated, so it is not a copy.

    `generation`: the one that its node handed over whole; 0: it was a copy, and others have taken its place.
    """

    node_id: str
    at: int
    generation: int = 0
    newer: bool = False
    """The folder's data may be newer than `at`, as with `VolumeCopy.newer`."""


class ReplicatedData(Record, frozen=True):
    """A node's folder of an async volume has this generation's data, as its owner had it or as a copy."""

    generation: int
    is_copy: bool = False


class Failover(Record, frozen=True):
    """A copy took the place of the data. What was written between `copy_at` and `at` is missing; `lost_at` is
    when the owner was marked down. Times are in ns; nodes are named by hostname.

    `generation` is the volume's after it, and names the failover. `by` is the user; empty: Shoal itself.
    """

    generation: int
    at: int
    copy_at: int
    lost_at: int
    from_node_id: str
    from_host: str
    to_host: str
    by: str = ""
    acknowledged_at: int = 0
    acknowledged_by: str = ""


class SetAside(Record, frozen=True):
    """Set-aside data is kept by a node instead of being overwritten, until a user removes or restores it.

    `at`: when it was set aside (ns). `size`: in bytes. `modified`: its newest file's time (ns); 0: unknown.
    """

    id: str
    node_id: str = ""
    at: int = 0
    size: int = 0
    reason: str = ""
    modified: int = 0
    conversion: str = ""
    """A former copy may go once its volume has new copies with this `ReplicatedVolume.converted_from`."""
    incomplete: bool = False
    """This copy of a sync volume had missed writes, so its files can't be trusted."""


class Verification(Record, frozen=True):
    """A verification compares the two copies of a sync volume block by block. Times are in ns."""

    asked_at: int
    ended_at: int = 0
    different: int = 0
    """The copies differed in this many bytes; until it has ended, in the verification before."""
    error: str = ""
    repaired: str = ""
    """A user has had this node's differing copy set aside, and made anew."""


class Mirror(Record, frozen=True):
    """A mirror keeps a volume on two nodes at once: its owner, the primary, and a secondary.

    `epoch` rises when either node or `in_sync` changes, and with each permission to write alone.
    """

    size: int
    """Users have asked for this many bytes."""
    minor: int
    """The DRBD device has this number on both nodes; no other volume has it."""
    rebuild_after: int
    """A secondary that is down for this long (ns) is replaced."""
    epoch: int = 0
    secondary: str = ""
    paired_in: int = 0
    """The two nodes have been a pair, in either order, since this epoch."""
    in_sync: bool = False
    """The secondary has every write that was acknowledged, so it may be promoted."""
    outdated_at: int = 0
    """The secondary has not been in sync since this time (ns); 0 while it is, or if it never was."""
    formatted: bool = False
    """The file system was made, so a primary without files has lost the data."""
    grown: int = 0
    """The device and its file system have reached this `size`."""
    few_inodes: bool = False
    """The file system is about to run out of inodes."""
    to_copy: int = 0
    """The secondary lacks this many bytes, as the primary last reported; 0 without a connection."""
    keys: dict[str, str] = {}
    """This maps node ids to the public keys of their tunnels."""
    verification: Verification | None = None
    rooms: dict[str, int] = {}
    """This maps node ids to the size that their files are large enough for."""
    unusable: tuple[str, ...] = ()
    """These nodes last reported a copy that is missing, failed or inconsistent."""
    troubled_at: int = 0
    """The secondary first reported an error at this time (ns), and has not been in sync without one since."""
    refused: dict[str, int] = {}
    """This maps the ids of former secondaries that could not keep a copy to when they were replaced (ns)."""
    wanted_by: str = ""
    """This task is being prepared on another node than the primary, which makes that node the secondary."""
    failover_by: str = ""
    """This user has asked the secondary, which is in sync, to take over."""
    cluster_generation: int = 0
    """The record was last checked in this `Cluster.generation`; in a later one it may be from a backup."""
    unheard: tuple[str, ...] = ()
    """The record may be out of date, and nothing is ordered until these nodes have reported."""
    claimants: tuple[str, ...] = ()
    """Meanwhile these nodes outside of the pair have reported a later one, and were not believed."""
    parted: bool = False
    """Meanwhile a node of the pair has reported that it is in it no more, so other nodes are believed."""
    brought_by: str = ""
    """This node has brought the volume from another cluster."""
    unchecked: tuple[str, ...] = ()
    """These former secondaries have not yet reported that the copies which they were left with are whole."""
    newcomers: dict[str, int] = {}
    """These nodes were listed before their first report. A copy from before the given epoch is one that the
    machine had under another id, and may hold writes that exist nowhere else."""

    def expecting(self, node_id: str, epoch: int) -> "Mirror":
        """Return the mirror with a node among its `newcomers`."""
        return replace(self, newcomers=self.newcomers | {node_id: epoch})


class ReplicatedVolume(StoreObject, frozen=True):
    """This record says where a replicated volume's data is. The id is the volume's name.

    Only one node, the owner, has the present data, and only one task may use it. `generation` rises whenever
    that is another node, so that what was said about an earlier one counts no more.
    """

    kind: ClassVar[str] = "following_volume"
    node_id: str = ""
    """This node owns the data; empty: there is no owner yet."""
    hostname: str = ""
    """The owner's hostname is kept for when its node is removed."""
    address: str = ""
    """The owner's address identifies its machine if that joins again under another id."""
    generation: int = 0
    task_id: str = ""
    """This task uses the volume, or is about to; any other has to wait for its end."""
    service_name: str = ""
    in_use: bool = False
    """A standalone container uses the volume, as the owner last reported."""
    most_copies: int = 1
    every: int = 0
    """Copies are updated at this interval, in ns."""
    max_age: int = 0
    """An older copy takes over only by hand (ns); 0: the default, which follows from `every`."""
    plain: bool = False
    """Nodes keep the volume in a plain folder, even where they could use a disk image."""
    labels: tuple[tuple[str, str], ...] = ()
    copies: tuple[VolumeCopy, ...] = ()
    receivers: tuple[str, ...] = ()
    """These nodes are to keep copies."""
    folders: tuple[str, ...] = ()
    """These nodes have a folder of the volume, whatever is in it."""
    left_behind: tuple[LeftBehind, ...] = ()
    overtaken: tuple[str, ...] = ()
    """These nodes' folders may hold writes that the current data lacks, so the nodes set them aside."""
    ahead: dict[str, int] = {}
    """This maps node ids to their data's generation, where that is later than this restored record's."""
    obsolete: tuple[str, ...] = ()
    """These nodes' folders hold the data of a removed volume of the same name."""
    removed_in: int = 0
    """The volume was removed in this generation. The user did not know data of it, or of a later one."""
    skipped: tuple[tuple[int, int], ...] = ()
    """`outranking` skipped these ranges of generations: no user has seen or removed such data."""
    delay: int = 0
    """This is the failover delay of the volume's service (ns, `cluster.extensions.failover`)."""
    leased: int = 0
    """The owner may still count on a failover delay this long (ns): no copy takes over sooner."""
    lost_at: int = 0
    """The owner went down at this time (ns), which identifies the outage; 0 while it is up."""
    waited: int = 0
    """This equals `lost_at` once the owner has been down for the failover delay."""
    size: int = 0
    """The data has this many bytes, as the owner last reported."""
    storage: str = ""
    """The owner stores the data in an `image` or a `folder`; empty: it has not reported which."""
    errors: dict[str, str] = {}
    """This maps node ids to why they get no new copy; for the owner, to its disk or network error."""
    failovers: tuple[Failover, ...] = ()
    """These are the unacknowledged failovers and the latest acknowledged ones, oldest first."""
    set_aside: tuple[SetAside, ...] = ()
    removed: bool = False
    """A user has removed the volume; the record is deleted when no node has a folder of it."""
    sync: Mirror | None = None
    """The volume is replicated synchronously, and has neither periodic copies nor leases."""
    unfinished: str = ""
    """The volume is being filled from the set-aside data with this id; nobody may use it meanwhile."""
    mirror_ended: int = 0
    """A conversion ended the volume's mirror in this epoch: nodes delete their files of earlier ones."""
    converted_from: str = ""
    """A conversion filled the volume from the set-aside data with this id, and nothing has replaced that."""
    capacity: int = 0
    """An async volume's files may take this many bytes: its option `size`, which only grows. 0: no limit."""
    rediscovered: bool = False
    """Recovered managers have the owner from the nodes' reports, and don't know which nodes had copies."""
    database_run: DatabaseRun | None = None
    """A guarded database server has last run on the volume so. The nodes with copies remember that."""

    def owned_by(self, node_id: str) -> "ReplicatedVolume":
        """Return the record with another owner, in the next generation."""
        return replace(
            self.without(node_id),
            node_id=node_id,
            generation=self.generation + 1,
            hostname="",
            address="",
            in_use=False,
            leased=0,
            lost_at=0,
            waited=0,
            storage="",
            errors={},
            rediscovered=False,
        )

    def outranking(self, now: int) -> "ReplicatedVolume":
        """Return the record in a generation that no node has, for data that does not come from the owner.

        Managers from a backup don't know how far generations have risen. They begin with the time in seconds,
        and rise more slowly. `now` is in ns.
        """
        generation = now // SECOND
        if generation <= self.generation:
            return self
        skipped = (*self.skipped, (self.generation + 1, generation + 1))
        return replace(self, generation=generation, skipped=skipped[-MAX_SKIPPED:])

    @property
    def had_data(self) -> bool:
        """Return whether the volume was used, so that an owner that has nothing has lost its data."""
        return bool(self.copies or self.left_behind or self.failovers or self.storage)

    def without(self, node_id: str) -> "ReplicatedVolume":
        """Return the record without what it says of the content of a node's folder."""
        return replace(
            self,
            copies=tuple(each for each in self.copies if each.node_id != node_id),
            left_behind=tuple(each for each in self.left_behind if each.node_id != node_id),
            overtaken=tuple(each for each in self.overtaken if each != node_id),
            obsolete=tuple(each for each in self.obsolete if each != node_id),
        )
