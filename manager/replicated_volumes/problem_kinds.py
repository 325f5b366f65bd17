"""These are the kinds of a replicated volume's problems."""

from functools import partial

from cluster.objects import ReplicatedVolume
from cluster.seams import SECOND
from cluster.values.problem import AFTER_NODE_DOWN, Area, Kind, Level, Problem

_kind = partial(
    Kind, noun="volume", area=Area.DATA, level=Level.WARNING, hold=AFTER_NODE_DOWN, explained=True
)
_of_copies = partial(_kind, ended="Volume {subject} has a current copy again.")
_of_mirror = partial(_kind, ended="The two copies of volume {subject} are in sync again.")

UNAVAILABLE = _kind(
    "volume-unavailable",
    level=Level.CRITICAL,
    meaning="No task can access a volume's data. This counts as planned work while a command loads data into "
    "the volume.",
    cure="Recover the volume's node. The message says when a copy takes over, and how to fail over manually.",
    ended="Volume {subject} is available again.",
)
NEWER_DATA = _kind(
    "volume-newer-data",
    level=Level.CRITICAL,
    meaning="The managers were restored from a backup, and a node has newer data for a volume than "
    "the backup "
    "records.",
    cure="Wait until Shoal either uses the newer data or sets it aside. Restore set-aside data with `shoal "
    "restore set-aside`.",
    ended="The newer data of volume {subject} is now in use, or was set aside.",
    hold=0,
)
FAILOVER = _kind(
    "volume-failover",
    level=Level.CRITICAL,
    meaning="A volume failed over to a copy that lacks the most recent writes.",
    cure="Restore the data that is set aside, or accept the loss. Then run `shoal volume acknowledge NAME`.",
    ended="The failover of volume {subject} is no longer on record.",
    hold=0,
)
OWNER = _kind(
    "volume-owner",
    meaning="The node that has a volume's data reports an error of its disk or network.",
    cure="Run `shoal doctor` on that node, and check its disk and kernel log.",
    ended="The node of volume {subject} no longer reports an error.",
)
VERIFICATION = _kind(
    "volume-verification",
    meaning="The two copies of a sync volume differ, or could not be compared.",
    cure="Check both nodes' disks. Then run `shoal volume repair NAME`, or `shoal volume verify NAME` again.",
    ended="The two copies of volume {subject} were verified, and are the same.",
    hold=0,
)
SECONDARY = _of_mirror(
    "volume-secondary",
    meaning="The secondary of a sync volume reports an error.",
    cure="Run `shoal doctor` on the secondary node. After the volume's `rebuild-after` time, a suitable "
    "node, if there is one, replaces it.",
)
ONE_COPY = _of_mirror(
    "volume-one-copy",
    meaning="A sync volume has only one copy, because no secondary node is up. After a drain, this counts as "
    "planned work for 30 minutes.",
    cure="Start the secondary node again, or add a node that supports sync volumes.",
)
RESYNC = _of_mirror(
    "volume-resync",
    meaning="A sync volume's secondary is not in sync. While data is copied, this counts as planned "
    "work for 5 "
    "minutes, plus one second for every 5 MiB.",
    cure="Run `shoal doctor` on both nodes, and look at the secondary's disk and the link between them.",
)
NEARLY_FULL = _kind(
    "volume-nearly-full",
    meaning="A volume with a size limit is about to run out of space or inodes.",
    cure="Grow it with `shoal volume resize NAME SIZE`, or delete files.",
    ended="Volume {subject} has free space again.",
)
COPY_FAILING = _of_copies(
    "volume-copy-failing",
    meaning="A volume's copy is not being updated. On a node that is drained or paused, this counts "
    "as planned "
    "work for 30 minutes.",
    cure="Remove the cause that the message names, or add a node.",
)
COPY_MISSING = _of_copies(
    "volume-copy-missing",
    meaning="The first copy of a volume to a node is overdue. Shoal allows 5 minutes, plus one "
    "second for every "
    "5 MiB.",
    cure="Check the disk of the node that stores the copy, and its network connection to the volume's node.",
)
COPY_OLD = _of_copies(
    "volume-copy-old",
    meaning="The copy of a volume in use is more than three intervals old, and over a minute late.",
    cure="Check the disk of the node that stores the copy, and its network connection to the volume's node.",
    hold=120 * SECOND,
)
SET_ASIDE = _kind(
    "volume-set-aside",
    meaning="A node stores set-aside data: a version of a volume's data that is no longer in use. This is "
    "expected after a conversion, a repair or an acknowledged failover, and during a restore.",
    cure="Save it with `shoal volume export`, then restore it or delete it as the message says.",
    ended="The set-aside data of volume {subject} was restored or deleted.",
    hold=0,
)
NAME_TAKEN = _kind(
    "volume-name-taken",
    meaning="A node has a local volume with the same name as a replicated volume, but with different data.",
    cure="Save any files that you need from the local volume, then run `docker volume rm NAME` on that node.",
    ended="No local volume has the name of the replicated volume {subject} now.",
)
ILLEGAL_CHANGE = Kind(
    "volume-illegal-change",
    "volume",
    Area.DATA,
    Level.CRITICAL,
    meaning="The managers changed a replicated volume's state in a way that no transition allows.",
    cure="Check the data, report the bug with the file that `shoal support-bundle` writes, and "
    "run `shoal volume acknowledge NAME`.",
    ended="The illegal change of volume {subject} was acknowledged.",
    hold=0,
)
WORST_FIRST = (
    *(UNAVAILABLE, NEWER_DATA, FAILOVER, OWNER, VERIFICATION, SECONDARY, ONE_COPY, RESYNC, NEARLY_FULL),
    *(COPY_FAILING, COPY_MISSING, COPY_OLD, SET_ASIDE, NAME_TAKEN),
)


def short_name(kind: Kind) -> str:
    """Return what a volume's own API and metrics call a kind."""
    return kind.name.removeprefix("volume-")


def volume_key(name: str, kind: Kind, which: str = "") -> str:
    """Return a problem's key. `which` tells apart those of one kind, where each is a loss of its own."""
    return f"volume/{name}/{short_name(kind)}/{which}".rstrip("/")


def of_volume(
    volume: ReplicatedVolume, kind: Kind, text: str, advice: str = "", *node_ids: str, which: str = ""
) -> Problem:
    """Return a volume's problem, which the loss of one of these nodes would explain."""
    key = volume_key(volume.id, kind, which)
    return Problem(key, text, advice, kind=kind, subject=volume.id, subject_id=volume.id, nodes=node_ids)
