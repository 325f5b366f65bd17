"""These cases cause and cure the problems of volumes, images, local data, moves and backups."""

from msgspec.structs import replace

from cluster.api.backup import RunResult
from cluster.api.deployments import SAFE
from cluster.extensions.keep_files import KEEP_FILES
from cluster.extensions.role import ROLE
from cluster.objects import (
    ClusterImage,
    DataMove,
    Node,
    ReplicatedVolume,
    Service,
    Task,
    TaskStatus,
    VolumeCopy,
)
from cluster.objects.ancestry import Ancestry, Rival
from cluster.objects.backup import BACKUP, CHECK, BackupRun, Backups, VolumeBackup
from cluster.objects.data_claim import DataClaim, DataMark
from cluster.objects.data_move import MovePhase
from cluster.objects.node import Rewind
from cluster.objects.replicated_volume import Failover, Mirror, SetAside, Verification
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.objects.task import ContainerStatus
from cluster.seams import SECOND
from cluster.spec import DriverConfig, Mount, ReplicatedMode, ServiceMode, VolumeOptions
from cluster.states import TaskReason, TaskState
from cluster.values.stack_label import DEFAULTS
from cluster.volumes.replicated import DRIVER
from manager.backup.ancestry import in_next_generation
from manager.backup.schedule import after_restore, ended
from manager.replicated_volumes.checker import acknowledge_illegal_change, record_illegal_change
from tests.unit.cluster_images.scene import OLD, PORT
from tests.unit.problems.scene import DAY, HOUR, MINUTE, Cases, spec_of

CASES = case = Cases()
GIB = 1 << 30
LOCAL = Mount(type="volume", source="files", target="/files")
REPLICATED = Mount(
    type="volume",
    source="db",
    target="/db",
    volume_options=VolumeOptions(driver_config=DriverConfig(name=DRIVER)),
)
IN_SYNC = Mirror(size=4 * GIB, minor=1, rebuild_after=HOUR, secondary="n2", in_sync=True, formatted=True)


async def add_volume(scene, image="web", **changes):
    """Give web the volume db on host1, which has a new copy on host2. One is due every day."""
    await scene.respecify({}, REPLICATED, image=image)
    well = {"receivers": ("n2",), "copies": (VolumeCopy(node_id="n2", at=scene.now),), "every": DAY}
    fields = ({} if "sync" in changes else well) | changes
    await scene.api.put(ReplicatedVolume(id="db", node_id="n1", task_id="t1", folders=("n1", "n2"), **fields))


async def change_volume(scene, **changes):
    await scene.change(ReplicatedVolume, "db", **changes)


def recorded(kind, ended, well=None, **fault):
    """Add the case in which the record of db has these values for a while."""

    @case(kind, ended)
    async def _(scene):
        await add_volume(scene, **well or {})
        before = scene.get(ReplicatedVolume, "db")
        await change_volume(scene, **fault)
        yield
        await change_volume(scene, **{name: getattr(before, name) for name in fault})


def mirrored(kind, ended, **fault):
    recorded(kind, ended, {"sync": IN_SYNC}, sync=replace(IN_SYNC, **fault))


recorded("volume-newer-data", "is now in use, or was set aside", ahead={"n3": 7})
recorded("volume-owner", "no longer reports an error", errors={"n1": "its disk has failed"})
recorded("volume-copy-failing", "The copy of volume db on host2 is", errors={"n2": "no room"})
recorded("volume-copy-missing", "The copy of volume db on host2 is", copies=())
recorded("volume-nearly-full", "has free space again", {"capacity": GIB}, size=GIB)
recorded(
    "volume-set-aside", "restored or deleted", set_aside=(SetAside(id="a", node_id="n3", reason="found"),)
)
recorded("volume-secondary", "in sync again", {"sync": IN_SYNC}, errors={"n2": "no room"})
mirrored("volume-unavailable", "available again, on host1", unusable=("n1",))
mirrored("volume-one-copy", "in sync again", secondary="", in_sync=False)
mirrored("volume-resync", "in sync again", in_sync=False, outdated_at=1)


@case("volume-verification", "are the same")
async def _(scene):
    await add_volume(scene, sync=replace(IN_SYNC, verification=Verification(asked_at=1, error="no link")))
    yield
    await change_volume(scene, sync=replace(IN_SYNC, verification=Verification(asked_at=2, ended_at=3)))


@case("volume-copy-old", "The copy of volume db on host2 is")
async def _(scene):
    await add_volume(scene, every=MINUTE)
    yield
    await change_volume(scene, copies=(VolumeCopy(node_id="n2", at=scene.now),))


@case("volume-illegal-change", "was acknowledged")
async def _(scene):
    await add_volume(scene)
    scene.manager.store.checkers[ReplicatedVolume.kind] = record_illegal_change
    await change_volume(scene, node_id="n3")
    yield
    await scene.manager.store.update(lambda tx: acknowledge_illegal_change(tx, "db"))


@case("volume-name-taken", "No local volume")
async def _(scene):
    await add_volume(scene)
    await scene.describe("n3", local_volumes={"db": 1})
    yield
    await scene.describe("n3", local_volumes={})


def failover(now):
    """Return a failover from host3 to host1."""
    times = {"at": now, "copy_at": now - 2 * MINUTE, "lost_at": now - MINUTE}
    return Failover(generation=2, from_node_id="n3", from_host="host3", to_host="host1", **times)


@case("volume-failover", "was acknowledged")
async def _(scene):
    await add_volume(scene, generation=2, failovers=(failover(scene.now),))
    yield
    await scene.api.ok("POST", "/shoal/volumes/db/acknowledge", {})


async def hold_image(scene, *node_ids, **changes):
    """Have these nodes keep the cluster image OLD."""
    if scene.view.get(ClusterImage, OLD) is None:
        await scene.api.put(ClusterImage(id=OLD, stack="shop"))
    await scene.change(ClusterImage, OLD, copies=dict.fromkeys(node_ids, PORT), holders=node_ids, **changes)


@case("image-lost", "is on 2 nodes")
async def _(scene):
    await scene.respecify(image=OLD)
    await hold_image(scene)
    yield
    await hold_image(scene, "n1", "n2")


@case("image-one-copy", "is on 2 nodes")
async def _(scene):
    await scene.respecify(image=OLD)
    await hold_image(scene, "n1", wanted=("n2",), failures={"n2": "no room"})
    yield
    await hold_image(scene, "n1", "n2", wanted=(), failures={})


@case("data-missing", "web runs again")
async def _(scene):
    await scene.respecify({}, LOCAL)
    await scene.status(TaskState.PREPARING, error="volume files is missing", missing_data=("files",))
    yield
    await scene.status()


@case("data-left-behind", "without its previous data")
async def _(scene):
    await scene.respecify({}, LOCAL)
    await scene.describe("n2", local_volumes={"files": 1})
    await scene.change(Task, "t1", data_node="n2", data_history=("n2",))
    yield
    await scene.describe("n2", local_volumes={})


@case("data-diverged", "one copy")
async def _(scene):
    older, newer = DataMark(identity="a", generation=1, used_at=3), DataMark(identity="a", generation=2)
    await scene.describe("n1", data_marks={"files": older})
    await scene.describe("n2", data_marks={"files": newer})
    await scene.api.put(
        DataClaim(id="c", service_name="web", slot=1, source="files", node_id="n2", mark=newer)
    )
    yield
    await scene.change(DataClaim, "c", mark=replace(newer, generation=4))
    await scene.describe("n1", data_marks={})


@case("data-rewound", "Only a restore can recover the lost writes")
async def _(scene):
    mark = DataMark(identity="a", generation=1)
    await scene.api.put(
        DataClaim(id="c", service_name="web", slot=1, source="files", node_id="n1", mark=mark)
    )
    await scene.change(Node, "n1", rewind=Rewind(noticed_at=scene.now, copies={"files": 1}))
    yield
    await scene.change(DataClaim, "c", mark=replace(mark, generation=2))


@case("data-copy-replaced", "replaced copy")
async def _(scene):
    await scene.describe("n2", data_marks={"files": DataMark(identity="a", generation=1, used_at=1)})
    restored = DataMark(identity="a", generation=2)
    await scene.api.put(
        DataClaim(id="c", service_name="web", slot=1, source="files", node_id="n1", mark=restored)
    )
    yield
    await scene.describe("n2", data_marks={})


@case("data-two-writers", "no longer writes")
async def _(scene):
    await scene.add_service(spec_of("first", LOCAL), "t0")
    await scene.status()
    await scene.respecify({}, LOCAL)
    yield
    await scene.remove(Task, "t0")
    await scene.remove(Service, "first")


@case("data-second-server", "web runs again")
async def _(scene):
    await scene.respecify({}, LOCAL)
    await scene.status(TaskState.READY, error="it is not started", reason=TaskReason.SECOND_SERVER)
    yield
    await scene.status()


@case("data-shared", "")
async def _(scene):
    guard, two = {"shoal.data.guard": "true"}, ServiceMode(replicated=ReplicatedMode(replicas=2))
    await scene.respecify(guard, LOCAL, mode=two)
    await scene.status(container=ContainerStatus())
    await scene.api.put(replace(scene.get(Task, "t1"), id="t2", slot=2))
    yield
    await scene.respecify(guard | {"shoal.data.shared": "/files"}, LOCAL, mode=two)


@case("data-prevents-failover", "")
async def _(scene):
    await scene.respecify({"shoal.data.guard": "true"}, LOCAL, REPLICATED)
    yield
    await scene.respecify({"shoal.data.guard": "true"}, REPLICATED)


@case("data-misses-volume", "writes into its mounts")
async def _(scene):
    await scene.respecify({}, LOCAL)
    await scene.status(container=ContainerStatus(anonymous_volumes=("/files/data",)))
    yield
    await scene.respecify({}, replace(LOCAL, target="/files/data"))
    await scene.status()


@case("data-starts-empty", "continues without", 295)
async def _(scene):
    await scene.status(container=ContainerStatus(anonymous_volumes=("/var/lib/db",)))
    await scene.change(Task, "t1", running_at=scene.now)
    ended = {"desired_state": TaskState.SHUTDOWN, "status": TaskStatus(state=TaskState.SHUTDOWN)}
    await scene.api.put(replace(scene.get(Task, "t1"), id="t0", running_at=1, **ended))
    yield


@case("data-files-left", "continues without", 295)
async def _(scene):
    await scene.respecify({KEEP_FILES.label: "true"})
    await scene.change(Task, "t1", running_at=scene.now)
    ended = TaskStatus(state=TaskState.SHUTDOWN, loose_files="/srv")
    old = {"node_id": "n2", "running_at": 1, "desired_state": TaskState.SHUTDOWN, "status": ended}
    await scene.api.put(replace(scene.get(Task, "t1"), id="t0", **old))
    await scene.api.put(replace(scene.get(Task, "t1"), id="t2"))
    await scene.api.manager.store.update_retrying(lambda tx: tx.delete(Task, "t1"))
    yield


def move(now, **changes):
    """Return a move of web's volume from host1 to host2."""
    nodes = {"source_id": "n1", "target_id": "n2"}
    return DataMove(id="m", sources=("files",), slots=(("web", 1),), since=now, **nodes, **changes)


@case("data-move", "moved from node host1 to host2")
async def _(scene):
    await scene.api.put(move(scene.now, error="no room", failed_on=("n2", "n2")))
    yield
    await scene.change(DataMove, "m", phase=MovePhase.DONE, error="", failed_on=())


@case("majority-on-one-node", "no longer waiting to be spread")
async def _(scene):
    for id in ("n1", "n2", "n3"):
        engine = replace(scene.get(Node, id).description.engine, plugins=(("Volume", DRIVER),))
        await scene.describe(id, engine=replace(engine, knows=(*engine.knows, DataMove.kind)))
    await scene.respecify({DEFAULTS: SAFE, ROLE.label: "member"})
    for name in ("web2", "web3"):
        await scene.add_service(replace(scene.get(Service, "web").spec, name=name), name)
    yield
    for name in ("web2", "web3"):
        await scene.remove(Task, name)
        await scene.remove(Service, name)


async def run(scene, kind=BACKUP, **result):
    """Record that a backup or a check has ended so."""
    backups = scene.cluster.backups or Backups(since=scene.now)
    running = replace(backups, running=BackupRun(kind=kind, node_id="founder", started_at=scene.now))
    await scene.set(backups=ended(running, RunResult(**result), scene.now))


@case("backup-failed", "A backup has succeeded")
async def _(scene):
    await run(scene, error="the store does not answer")
    yield
    await run(scene)


@case("backup-check-failed", "has passed")
async def _(scene):
    await run(scene, CHECK, error="the store does not answer")
    yield
    await run(scene, CHECK)


@case("backup-damaged", "found no damage")
async def _(scene):
    await run(scene, CHECK, error="a pack is missing", damaged=True)
    yield
    await run(scene, CHECK)


@case("backup-late", "no longer delayed")
async def _(scene):
    await scene.set(backups=Backups(since=scene.now - 2 * DAY))
    yield
    await run(scene)


@case("backup-inconsistent", "no inconsistent copy of volume db")
async def _(scene):
    await run(scene, volumes=(VolumeBackup(name="db", inconsistent="it changes too fast"),))
    yield
    await run(scene, volumes=(VolumeBackup(name="db"),))


@case("backup-near-limit", "volume db is no longer reported")
async def _(scene):
    await run(scene, volumes=(VolumeBackup(name="db", near_limit="it was paused for long"),))
    yield
    await run(scene, volumes=(VolumeBackup(name="db"),))


@case("data-stale", "count as the newest again")
async def _(scene):
    await scene.set(backups=Backups(since=scene.now), ancestry=Ancestry(rival=Rival(backup="b"), stale=True))
    yield
    await scene.set(ancestry=in_next_generation(scene.cluster.ancestry, scene.now))


@case("backup-rival", "no longer in question")
async def _(scene):
    await scene.set(backups=Backups(since=scene.now), ancestry=Ancestry(rival=Rival(backup="b")))
    yield
    await scene.set(ancestry=in_next_generation(scene.cluster.ancestry, scene.now))


@case("backups-paused", "Backups are resumed")
async def _(scene):
    await scene.set(backups=after_restore(Backups(since=scene.now)))
    assert await scene.after(HOUR // SECOND, 600) == []
    scene.clock.time += 10 * MINUTE
    yield
    await scene.set(backups=Backups(since=scene.now))


def restore(**changes):
    """Return a restore for whose volume db the service web waits."""
    step = RestoreStep(kind=StepKind.VOLUME, name="db", backup="b", services=("web",))
    return Restore(subject="stack shop", backup="b", steps=(step,), **changes)


@case("restore-unfinished", "restore of stack shop is no longer pending")
async def _(scene):
    await scene.set(restore=restore(waits="volume db: no room"))
    yield
    await scene.set(restore=None)
