"""Chooses the backups for a restore, and reads their manifests and states from the repository."""

import contextlib
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection
from functools import partial
from itertools import takewhile

from msgspec.structs import replace

from cluster.api.restore import (
    ResumeRequest,
    StackRequest,
)
from cluster.errors import InvalidArgument, NotFound, ShoalError
from cluster.objects import Node
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.volumes.replicated import DRIVER
from manager.backup.manifest import Manifest, Missing, VolumePart, stand_in
from manager.deployments.releases import services_of
from manager.restores.planning.dump_steps import saved_volumes
from manager.restores.planning.project_files import with_record
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import Question
from manager.store import View
from shoal.backup.ancestry import Lines, lines_by_cluster
from shoal.backup.left_out import summarized
from shoal.backup.manifest import (
    TAG,
    find_manifest,
    latest_restore_points,
    manifest_snapshots,
    origin_of,
    read_manifest,
    tag_of,
)
from shoal.backup.node import ThisNode
from shoal.backup.passphrases import open_state
from shoal.backup.restic import Repository, Snapshot
from shoal.backup.restoring import plan as restore_plan
from shoal.backup.restoring.parts import volume_of
from shoal.backup.restoring.planner import ask
from shoal.backup.restoring.rewound import rewound_backups
from shoal.backup.restoring.saved_nodes import called_by_id, with_node_ids
from shoal.backup.settings import open_own, open_store, read_record


class Source:
    """Reads the repository for one restore request, and caches the manifests and states that it has read.

    Its methods raise ShoalError.
    """

    def __init__(self, swarm: ThisNode, report: Callable[[str], None]) -> None:
        self._swarm, self._proxy, self._report = swarm, swarm.proxy, report
        self._manifests: dict[str, Manifest] = {}
        self._states: dict[str, View] = {}
        self.repository: Repository
        self.passphrase = ""
        self._sealed_with: dict[str, str] = {}
        self._newer_points: list[Manifest] = []
        self._passed_points: list[Manifest] = []
        self.present_names: dict[str, str] = {}
        """The current names of the cluster's nodes, by node id."""
        self.by_id: set[str] = set()
        """The ids of the nodes that the restore names by id instead of by hostname."""
        self.aliases: dict[str, set[str]] = defaultdict(set)
        """Maps each backed-up node's id to its hostnames, and each hostname to its ids.

        `--node` accepts either.
        """
        self._lines: dict[str, Lines] = {}
        self.rewound: dict[str, VolumePart] = {}
        """The backups to skip, by id, because they saved a volume after its node was reset to a VM snapshot.

        Each value is such a volume.
        """

    async def open(self, asked: ResumeRequest) -> None:
        """Open the repository that a request names, or else the cluster's own."""
        root, membership = self._swarm.engine.data_root, self._swarm.membership()
        if asked.store is not None:
            opened, self.passphrase = await open_store(asked.store.store(), root), asked.store.passphrase
        else:
            opened = await open_own(self._proxy, membership.node_id if membership else "", root)
            record = await read_record(self._proxy)
            self.passphrase = record.settings.store.passphrase if record else ""
        self.repository = opened.repository

    async def backups(
        self, asked: StackRequest, concerns: Callable[[Missing], bool], stack: str = "", volume: str = ""
    ) -> list[Manifest]:
        """Choose the backup to restore. Return its manifest, followed by those of earlier backups if needed.

        If the request names no backup, the newest full backup is chosen. For a `stack` or a `volume`, a newer
        restore point (a backup of one stack) is preferred if it can replace that backup (`plan.can_replace`).

        If the chosen backup failed to save some parts, earlier backups are added, newest first, until all of
        those parts are found or no backup is left.

        The user is told about each missing part for which `concerns` returns true. If `stack` is given, only
        parts that the stack may need are mentioned.
        """
        snapshots = await manifest_snapshots(self.repository, asked.backup or "")
        membership = self._swarm.membership()
        self._lines = await lines_by_cluster(self._swarm, await self.repository.snapshots([TAG]))
        snapshots = self._without_stale(snapshots, asked.backup or "")
        if not asked.backup:
            own = [
                each for each in snapshots if membership and tag_of(each, "cluster") == membership.cluster_id
            ]
            snapshots = own or snapshots
            if len({tag_of(each, "cluster") for each in snapshots}) > 1:
                newest = {tag_of(each, "cluster"): tag_of(each, "backup") for each in snapshots}
                choices = (f"`--backup {id}` for cluster {cluster}" for cluster, id in newest.items())
                raise InvalidArgument(
                    f"the repository has backups of several clusters: add {', or '.join(choices)}"
                )
            if snapshots and (stack or volume):
                self.rewound = await rewound_backups(
                    self.repository,
                    self.lines(tag_of(snapshots[0], "cluster")),
                    self.readable_state,
                    lambda part: part.stack == stack if stack else part.name == volume,
                    time.time_ns(),
                )
                snapshots = [each for each in snapshots if tag_of(each, "backup") not in self.rewound]
        manifests: list[Manifest] = []
        lacking: set[str] = set()
        for snapshot in reversed(snapshots):
            if manifests and not lacking:
                break
            name, wanted = (
                ("cluster", manifests[0].cluster_id) if manifests else ("backup", asked.backup or "")
            )
            if wanted in ("", tag_of(snapshot, name)) and (
                each := await read_manifest(self.repository, snapshot.id)
            ):
                if not manifests or any(
                    key.split(" ")[1:2] == [e.name] for e in each.volumes for key in lacking
                ):
                    each = await self._with_node_names(each)
                keys = {part.key for part in each.images} | {part.key for part in each.dumps}
                failed = (manifests[0] if manifests else each).failed
                keys |= {missing.key for missing in failed if stand_in(missing, each.volumes)}
                lacking = lacking - keys if manifests else {part.key for part in failed}
                manifests.append(each)
                self._manifests[each.id] = each
        if not manifests:
            which = f" {asked.backup}. Omit --backup to use the newest backup" if asked.backup else ""
            raise NotFound(f"the repository has no backup{which}")
        points = await self._points_after(manifests[0], stack, volume)
        for point in points if (stack or volume) and not asked.backup else ():
            if await self._can_replace(point, manifests[0]):
                manifests = [await self._with_node_names(point)]
                self._manifests[point.id], points = manifests[0], points[: points.index(point)]
                break
        chosen = manifests[0]
        self._newer_points = points
        self._passed_points = await self._points_with_failed_parts(manifests, concerns, stack, volume)
        self._report(f"using backup {chosen.id}, {_age(chosen)}")
        if chosen.id in self.lines(chosen.cluster_id).foreign:
            where = f" on {chosen.origin.node}" if chosen.origin and chosen.origin.node else ""
            self._report(f"this backup was made{where}, and this cluster's managers have no record of it")
        state = await self.state(chosen) if stack else None

        def matters(missing: Missing) -> bool:
            return concerns(missing) and (state is None or restore_plan.concerns_stack(missing, state, stack))

        for missing in filter(matters, chosen.failed):
            if any(part.key == missing.key for part in chosen.volumes):
                instead = "the volume of another node with the same hostname is used instead"
                self._report(f"this backup failed to save {missing.what}, so {instead}")
            elif missing.key in lacking:
                self._report(f"this backup failed to save {missing.what}, and no earlier backup has it")
        for missing in summarized(filter(matters, chosen.left_out)):
            self._report(f"the backup has left out {missing.what}: {missing.reason}")
        return manifests

    def lines(self, cluster_id: str) -> Lines:
        """Return a cluster's backups, grouped into histories (`Lines`).

        The result tells which backups are stale (of a superseded history) or foreign (unknown to the
        managers). The result is empty until the method `backups` has been called.
        """
        return self._lines.get(cluster_id) or Lines((), cluster_id)

    def _without_stale(self, snapshots: list[Snapshot], chosen: str) -> list[Snapshot]:
        """Return `snapshots` without the stale backups: those of a superseded history of the cluster.

        `chosen` is the id of the backup that the user has asked for, or "". If that backup is stale, all
        backups of its history are kept. If no snapshot would remain, `snapshots` is returned unfiltered.
        """

        def counts(snapshot: Snapshot) -> bool:
            lines, id = self.lines(tag_of(snapshot, "cluster")), tag_of(snapshot, "backup")
            is_asked = chosen in lines.stale and lines.origins[chosen].line == origin_of(snapshot).line
            return is_asked or id not in lines.stale

        return list(filter(counts, snapshots)) or snapshots

    async def _points_with_failed_parts(
        self, manifests: list[Manifest], concerns: Callable[[Missing], bool], stack: str, volume: str
    ) -> list[Manifest]:
        """Return the restore points that contain a part which the chosen backup failed to save.

        The chosen backup is `manifests[0]`. A restore point counts only if it is newer than every full backup
        that has the part, and if `concerns` returns true for the part. `stack` and `volume` filter the
        restore points, if given.
        """
        chosen = manifests[0]
        found: dict[str, Manifest] = {}
        by_backups: dict[tuple[str, ...], list[Manifest]] = {}
        for missing in filter(concerns, () if chosen.stack else chosen.failed):
            lacking = tuple(each.id for each in takewhile(partial(_lacks, missing), manifests))
            if lacking not in by_backups:
                by_backups[lacking] = await self._points_after(chosen, stack, volume, lacking)
            found |= {each.id: each for each in by_backups[lacking] if not _lacks(missing, each)}
        return list(found.values())

    async def _points_after(
        self, backup: Manifest, stack: str, volume: str, incomplete: Collection[str] = ()
    ) -> list[Manifest]:
        """Return the restore points that are newer than both `backup` and the last full backup, newest first.

        A restore point is a backup of one stack. If `stack` is given, only that stack's restore points are
        returned. If `volume` is given, only those that contain the volume are returned.

        Stale backups, and backups whose ids are in `incomplete` or `self.rewound`, are ignored. They do not
        count as the last full backup either.
        """
        points, passed = (
            [],
            {*incomplete, *self.rewound, *(self.lines(backup.cluster_id).stale - {backup.id})},
        )
        for snapshot in await latest_restore_points(self.repository, backup.cluster_id, passed):
            if tag_of(snapshot, "backup") == backup.id:
                break
            try:
                point = await read_manifest(self.repository, snapshot.id)
            except ShoalError as error:  # it must not prevent the restore of an intact backup
                self._report(f"restore point {tag_of(snapshot, 'backup')} can't be read: {error}")
                continue
            if point and stack in ("", point.stack):
                points.append(point)
        return [each for each in points if volume in ("", *(part.name for part in each.volumes))]

    async def _can_replace(self, point: Manifest, backup: Manifest) -> bool:
        newer, older = await self.readable_state(point), await self.readable_state(backup)
        self._states.pop(point.id, None)  # the states of all restore points may not fit into memory
        return (
            newer is not None and older is not None and restore_plan.can_replace(point, newer, backup, older)
        )

    def newer_points(self, advice: Callable[[Manifest], str]) -> list[str]:
        """Return one warning for each stack that has a restore point newer than the data to restore.

        Call `backups` first. `advice(point)` returns the warning's last sentence.
        """
        points = [*self._newer_points, *self._passed_points]
        return [
            f"restore point {point.id} of stack {point.stack}, {_age(point)}, has newer data than this "
            "backup, but that data may have been written by newer images than the ones in this backup. "
            f"{advice(point)}"
            for point in {each.stack: each for each in reversed(points)}.values()
        ]

    async def manifest(self, backup: str) -> Manifest:
        """Return the manifest of the backup with this id."""
        if backup not in self._manifests:
            self._manifests[backup] = await self._with_node_names(
                await find_manifest(self.repository, backup)
            )
        return self._manifests[backup]

    async def _with_node_names(self, manifest: Manifest) -> Manifest:
        """Return the manifest, completed and adjusted with the help of the backup's state.

        - A node whose hostname is ambiguous or has changed is named by its id, and added to `self.by_id`.
        - Fields that earlier versions of Shoal did not store are filled in: each local volume's node id, and
          the record of the project files that were copied into the volume.

        `self.aliases` gains the ids and hostnames of the backup's nodes. If the state can't be read, the
        manifest is returned unchanged.
        """
        is_kept = manifest.id in self._states or not self._manifests
        if (state := await self.readable_state(manifest)) is None:
            return manifest
        if not is_kept:  # the states of all earlier backups may not fit into memory
            self._states.pop(manifest.id, None)
        self.by_id |= called_by_id(manifest, state, self.present_names | {id: id for id in self.by_id})
        for node in state.all(Node):
            self.aliases[node.id].add(node.description.hostname)
            self.aliases[node.description.hostname].add(node.id)
        manifest = with_node_ids(manifest, state, self.by_id)
        return replace(manifest, volumes=tuple(with_record(each, state) for each in manifest.volumes))

    def substitute(self, manifest: Manifest) -> None:
        """Make this restore use `manifest` instead of the repository's manifest with the same id."""
        self._manifests[manifest.id] = manifest

    async def sealed(self, manifest: Manifest) -> bytes:
        """Return the bytes of a backup's state file, still encrypted."""
        return b"".join([piece async for piece in self.repository.verified(manifest.state)])

    async def state(self, manifest: Manifest) -> View:
        """Return the managers' state in a backup."""
        if manifest.id not in self._states:
            sealed = await self.sealed(manifest)
            contents, self._sealed_with[manifest.id] = await open_state(
                self.repository, sealed, self.passphrase
            )
            self._states[manifest.id] = contents.view
        return self._states[manifest.id]

    async def passphrase_of(self, manifest: Manifest) -> str:
        """Return the passphrase that decrypts a backup's state file.

        It may be a former passphrase of the repository.
        """
        await self.state(manifest)
        return self._sealed_with.get(manifest.id, self.passphrase)

    async def saved(self, restore: Restore) -> Saved:
        """Return the manifests of all backups that a restore reads, and their states where readable."""
        ids = filter(None, dict.fromkeys([restore.backup, *(step.backup for step in restore.steps)]))
        manifests = {id: await self.manifest(id) for id in ids}
        states = {id: await self.readable_state(each) for id, each in manifests.items()}
        return Saved(manifests, {id: each for id, each in states.items() if each is not None}, self.by_id)

    async def planned(self, question: Question) -> Proposal:
        """Send a planning request (`question`) to the manager, and return the proposed restore.

        The manifests and states of the backups that the restore reads are sent along.
        """
        return await ask(self._proxy, question, await self.saved(question.proposal.restore))

    async def readable_state(self, manifest: Manifest) -> View | None:
        """Return the managers' state in a backup, or None if it can't be read.

        A volume can be restored without the state.
        """
        with contextlib.suppress(ShoalError):
            return await self.state(manifest)
        return None

    async def volume(self, step: RestoreStep) -> VolumePart:
        """Return the manifest's entry for the volume that a step restores."""
        return volume_of(step, await self.manifest(step.backup))

    async def local_steps(self, restore: Restore) -> list[RestoreStep]:
        """Return the steps that write local volumes."""
        steps = (step for step in restore.steps if step.kind is StepKind.VOLUME and step.backup)
        return [step for step in steps if (await self.volume(step)).driver != DRIVER]

    async def with_volume(self, chosen: Manifest, name: str, host: str | None = None) -> Manifest | None:
        """Return the newest full backup other than `chosen` that has the volume `name`, or None.

        If `host` (a hostname or node id) is given, the volume must be from that node. Stale backups, which
        belong to a superseded history of the cluster, are tried last.
        """
        async for other in other_backups(self.repository, chosen):
            if any(
                each.name == name and host in (None, "", each.node, each.node_id) for each in other.volumes
            ):
                return other
        return None

    async def with_stack(self, chosen: Manifest, name: str) -> Manifest | None:
        """Return the newest full backup other than `chosen` that has services of the stack `name`, or None.

        Stale backups, which belong to a superseded history of the cluster, are tried last.
        """
        async for other in other_backups(self.repository, chosen):
            state = await self.readable_state(other)
            self._states.pop(other.id, None)  # the states of all backups may not fit into memory
            if state is not None and services_of(state, name):
                return other
        return None

    async def describe_lack(self, backup: str, step: RestoreStep) -> tuple[str, Manifest | None]:
        """Return `(message, other)` for a step whose volume or dump is missing from `backup`.

        `message` tells the user what is missing. `other` is the manifest of another full backup that has the
        data, or None. The first match in the order of `other_backups` is chosen.
        """
        chosen = await self.manifest(backup)
        if step.kind is StepKind.VOLUME:
            text = f"backup {backup} failed to save volume {step.name}"
            other = await self.with_volume(chosen, step.name, step.host)
        else:
            text = f"backup {backup} has neither a dump of {step.name} nor its volume"
            other = await self._with_data_of(chosen, step.name)
        return f"{text}. {_has_it(other) if other else 'No other backup has it'}", other

    async def _with_data_of(self, chosen: Manifest, service: str) -> Manifest | None:
        state = await self.state(chosen)
        async for other in other_backups(self.repository, chosen):
            if any(each.service == service for each in other.dumps) or saved_volumes(service, other, state):
                return other
        return None

    async def other_backup_advice(self, chosen: Manifest, volume: str, host: str | None = None) -> str:
        """Return a sentence with the command that restores `volume` from a backup other than `chosen`.

        It begins with ". ", to be appended to a message. Return "" if no other backup has the volume.
        """
        other = await self.with_volume(chosen, volume, host)
        return f". {_has_it(other)}: run `shoal restore volume {volume} --backup {other.id}`" if other else ""


async def other_backups(repository: Repository, chosen: Manifest) -> AsyncIterator[Manifest]:
    """Yield the manifests of the cluster's full backups except `chosen`: newest first, stale ones last."""
    snapshots = await manifest_snapshots(repository)
    stale = Lines(snapshots, chosen.cluster_id).stale
    for snapshot in sorted(reversed(snapshots), key=lambda each: tag_of(each, "backup") in stale):
        is_other = (
            tag_of(snapshot, "cluster") == chosen.cluster_id and tag_of(snapshot, "backup") != chosen.id
        )
        if is_other and (other := await read_manifest(repository, snapshot.id)):
            yield other


async def no_dump(repository: Repository, chosen: Manifest, service: str) -> NotFound:
    """Return the error that backup `chosen` has no dump of a service.

    The error names the newest backup with such a dump.
    """
    advice = ", and no other backup has one"
    async for other in other_backups(repository, chosen):
        if any(each.service == service for each in other.dumps):
            advice = f". {_has_it(other)}: run `shoal backup dump {other.id} {service} {service}.dump`"
            break
    return NotFound(f"backup {chosen.id} has no dump of {service}{advice}")


def with_other_backup(error: NotFound, other: Manifest | None) -> NotFound:
    """Return `error` with advice to add `--backup` for the `other` backup, or unchanged if `other` is None.

    The advice is a flag and not a whole command, because the user may be restoring a copy with `--as`. A
    suggested command without that option would replace the live data.
    """
    return NotFound(f"{error}. {_has_it(other)}").unless(f"--backup={other.id}") if other else error


def _lacks(missing: Missing, backup: Manifest) -> bool:
    return not stand_in(missing, backup.volumes) and all(each.key != missing.key for each in backup.dumps)


def _has_it(backup: Manifest) -> str:
    return f"Backup {backup.id}, {_age(backup)}, has it"


def _age(backup: Manifest) -> str:
    return restore_plan.backup_age(backup, time.time_ns())
