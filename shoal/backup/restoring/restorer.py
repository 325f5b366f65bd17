"""A restorer begins, resumes and aborts restores for the API of a manager's shoald."""

import asyncio
import contextlib
import io
import random
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from cluster.api.request_body import converted
from cluster.api.restore import (
    IN_A_CLUSTER,
    ClusterRequest,
    RestoreRequest,
    ResumeRequest,
    StackRequest,
    VolumeRequest,
)
from cluster.engine_json import Json
from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.ids import new_id
from cluster.objects import Node, Service
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.spec import ServiceSpec
from cluster.volumes import calls
from cluster.volumes.replicated import DRIVER, Locate
from manager.backup.file import read_backup
from manager.backup.new_machines import on_new_machines
from manager.data.writers import stack_in
from manager.store import View
from shoal.backup.manifest import (
    Manifest,
    Missing,
    find_manifest,
    manifest_snapshots,
    read_manifest,
    stand_in,
    tag_of,
)
from shoal.backup.node import ThisNode
from shoal.backup.restic import Repository
from shoal.backup.restoring import plan as restore_plan
from shoal.backup.restoring.dump_loader import DumpLoader
from shoal.backup.restoring.nodes import (
    check_apart,
    check_up,
    check_used,
    destination,
    following,
    maybe_cut_off,
    of_managers,
    settled,
    still_awaited,
)
from shoal.backup.restoring.parts import restore_image, restore_volume, volume_of
from shoal.backup.restoring.run import AbsentNode, Run, read_restore, ready_nodes, write_restore
from shoal.backup.restoring.second_writers import check_writers
from shoal.backup.restoring.stack import restore_stack
from shoal.backup.settings import open_own, open_store, read_record
from shoal.backup.volumes import claimed_data, list_volumes
from worker.volumes.store import check_name

NO_RESTORE = "no restore is under way"
READY_SECONDS = 60.0


class Restorer:
    """A restorer serves one request. Its methods raise ShoalError, and return what is left to do."""

    def __init__(self, swarm: ThisNode, report: Callable[[str], None]) -> None:
        self._swarm, self._proxy, self._report = swarm, swarm.proxy, report
        self._manifests: dict[str, Manifest] = {}
        self._states: dict[str, View] = {}
        self._repository: Repository
        self._passphrase = ""
        self._force = False
        self._dumps = DumpLoader(swarm, self._has_data, report)

    async def volume(self, name: str, asked: VolumeRequest) -> Json:
        """Restore one volume, in its place or beside it."""
        if (target := asked.target or "") == name:
            raise InvalidArgument(f"--as needs another name than {name}; without it, the volume is replaced")
        check_name(target or name)
        await self._open(asked)
        present = [each for each in await list_volumes(self._swarm) if each.name == (target or name)]
        users = sorted({service for each in present for service in each.services})
        if target and (present or await self._has_data(target)):
            raise Conflict(f"a volume {target} exists: choose another name")
        backups = await self._backups(asked, lambda missing: missing.key.split(" ")[1:2] == [name])
        state = None
        with contextlib.suppress(ShoalError):  # a volume comes back also if the state can't be read
            state = await self._state(backups[0])
        try:
            plan = restore_plan.volume_plan(backups, name, asked.from_node or "", target, users, state)
        except NotFound as error:
            other = await self._other_backup(backups[0], partial(_has_volume, name, asked.from_node))
            raise _with_other_backup(error, other) from None
        outcome = await self._begin(plan, asked)
        if outcome["Errors"]:  # nothing was replaced, so the services need not wait
            await abort(self._swarm)
            raise Unavailable(f"the restore failed, and is aborted: {outcome['Errors'][0]}")
        return outcome

    async def _elsewhere(self, chosen: Manifest, volume: str, host: str | None = None) -> str:
        """Return the end of a sentence that names the newest other backup with a volume, or ""."""
        other = await self._other_backup(chosen, partial(_has_volume, volume, host))
        return f". {_has_it(other)}: run `shoal restore volume {volume} --backup {other.id}`" if other else ""

    async def _other_backup(self, chosen: Manifest, fits: Callable[[Manifest], bool]) -> Manifest | None:
        """Return the newest other backup of the same cluster that fits."""
        for snapshot in reversed(await manifest_snapshots(self._repository)):
            if tag_of(snapshot, "cluster") != chosen.cluster_id or tag_of(snapshot, "backup") == chosen.id:
                continue
            if (other := await read_manifest(self._repository, snapshot.id)) and fits(other):
                return other
        return None

    async def _has_data(self, volume: str) -> bool:
        """Return whether any node has a volume of this name with content, used by a service or not."""
        try:
            await calls.LOCATE(self._swarm.volumes.managers, Locate(volume, "export"))
        except ShoalError as error:
            if error.status not in (NotFound.status, Conflict.status):
                raise
            return error.status == Conflict.status
        return True

    async def stack(self, name: str, asked: StackRequest) -> Json:
        """Restore a stack's volumes and definitions."""
        await self._open(asked)
        backups = await self._backups(asked, lambda _: True, name)
        services = {
            each["Spec"]["Name"]: Service(id=each["ID"], spec=converted(each["Spec"], ServiceSpec))
            for each in await self._proxy.call("GET", "/services")
        }
        present = [each.spec.name for each in services.values() if stack_in(each.spec.labels) == name]
        state = await self._state(backups[0])
        try:
            plan = restore_plan.stack_plan(backups, state, name, present)
        except NotFound as error:
            other = await self._other_backup(backups[0], partial(_has_stack, name))
            raise _with_other_backup(error, other) from None
        warnings = check_writers(state, name, services, asked.backup or "")
        for volume, service in restore_plan.unrecorded(backups[0], state, name):
            warnings.append(
                f"volume {volume} is not restored, so service {service} may have no data: backup "
                f"{backups[0].id} lacks it{await self._elsewhere(backups[0], volume)}"
            )
        plan = restore_plan.with_users(plan, await list_volumes(self._swarm))
        return await self._begin(plan, asked, warnings)

    async def cluster(self, asked: ClusterRequest) -> Json:
        """Make this node the only manager of the backup's cluster, and bring the data back."""
        if asked.store is None:
            raise InvalidArgument("name the repository to restore the cluster from")
        if asked.state_only and asked.nodes:
            raise InvalidArgument("--node has no effect with --state-only, which restores no volumes")
        if self._swarm.membership() is not None and not asked.force:
            raise Conflict(f"{IN_A_CLUSTER}. `shoal restore resume` continues an unfinished restore")
        await self._open(asked)
        backups = await self._backups(asked, lambda _: True)
        options = RestoreRequest(
            listen_addr=asked.listen_addr or "",
            advertise_addr=asked.advertise_addr or "",
            data_path_addr=asked.data_path_addr or "",
            passphrase=self._passphrase,
            force=asked.force,
        )
        state = await self._state(backups[0])
        plan = restore_plan.cluster_plan(backups, state)
        check_used(asked.nodes, _hostnames(plan, state), ())
        local = await self._local(plan)
        if not asked.state_only:
            check_apart(local, asked.nodes, {})
        plan = replace(plan, run=_new_run(), hosts=asked.nodes)
        with TemporaryDirectory(prefix="restore.", dir=self._swarm.engine.data_root) as directory:
            file = Path(directory) / "backup"
            await asyncio.to_thread(file.write_bytes, await self._sealed(backups[0]))
            prepare = None if asked.state_only else lambda old: on_new_machines(old, plan, time.time_ns())
            restored = await self._swarm.node.restore(options, file, prepare)
        self._report(f"cluster {restored.cluster_id} is restored, with this node as its only manager")
        encryption = cluster.spec.encryption_config if (cluster := state.cluster()) else None
        if encryption and encryption.auto_lock_managers:
            self._report("the cluster is locked at each restart: keep the key from `docker swarm unlock-key`")
        if asked.state_only:
            return {"AbsentNodes": [], "Errors": [], "Warnings": list(of_managers(local, state.all(Node)))}
        await self._await_own_node()
        return await self._run(plan, plan.run)

    async def resume(self, asked: ResumeRequest, without: Sequence[str] = ()) -> Json:
        """Take the steps that are left, but for the parts named in `without`."""
        if (restore := await read_restore(self._proxy)) is None:
            raise NotFound(NO_RESTORE)
        held, restore = restore.held, restore_plan.without(restore, without)
        await self._open(asked)
        up = await ready_nodes(self._proxy)
        stays = {old: new for old, new in restore.hosts.items() if old != new or "" not in asked.nodes}
        hosts = stays | asked.nodes
        steps = (
            replace(
                step, destination=asked.nodes.get(step.host) or destination(step.destination, asked.nodes, up)
            )
            if step.destination
            else step
            for step in restore.steps
        )
        restore = replace(restore, steps=tuple(steps))
        local = await self._local(restore)
        if changed := dict(asked.nodes.items() - restore.hosts.items()):
            left = [*local, *(step for step in restore.steps if step.kind is StepKind.NODE)]
            known = {step.host for step in left if not step.done}
            if restore.subject == restore_plan.CLUSTER:  # whose nodes may join later, or have had no data
                state = await self._state(await self._manifest(restore.backup))
                known |= _hostnames(restore, state) - {step.host for step in left}
            else:
                check_up(changed, up)
            check_used(changed, known, up)
            check_apart(local, hosts, up)
        if without:
            starting = ", ".join(sorted(held - restore.held))
            also = f": {starting} may start with older data, or none" if starting else ""
            self._report(f"going on without {', '.join(without)}{also}")
        return await self._run(replace(restore, run=_new_run(), hosts=hosts), restore.run)

    async def _begin(self, plan: Restore, asked: ResumeRequest, warnings: Sequence[str] = ()) -> Json:
        """Run a restore in a working cluster, unless it is certain to leave services waiting."""
        if lacking := [step.name for step in plan.steps if not step.backup]:
            others = (step.name for step in plan.steps if step.kind is StepKind.VOLUME and step.backup)
            lines = [
                *(
                    f"volume {name} failed in backup {plan.backup}, and no earlier one has it"
                    for name in lacking
                ),
                *(f"`shoal restore volume {name} --backup {plan.backup}` restores {name}" for name in others),
            ]
            raise NotFound("\n".join(lines))
        local = await self._local(plan)
        present, up = await list_volumes(self._swarm), await ready_nodes(self._proxy)
        replicated = {each.name for each in present if each.driver == DRIVER}
        if converted_since := [
            f"volume {name} is replicated now, and its services would not get the backup's local one: "
            "choose a later backup, or restore it beside that with "
            f"`shoal restore volume {name} --as {name}-restored --backup {plan.backup}`"
            for name in sorted(replicated & {step.name for step in local if not step.target})
        ]:
            raise Conflict("\n".join(converted_since))
        steps = following(plan.steps, present, asked.nodes, up)
        moved = {step.name for step in steps if step.destination}
        plan = replace(plan, steps=steps)
        also = {each.hostname for each in present if each.claimed and each.name in moved}
        hosts = settled(await self._local(plan), asked.nodes, up, also)
        outcome = await self._run(replace(plan, run=_new_run(), hosts=hosts), "")
        return outcome | {"Warnings": [*warnings, *maybe_cut_off(local, present), *outcome["Warnings"]]}

    async def _local(self, restore: Restore) -> list[RestoreStep]:
        """Return the steps that write local volumes."""
        steps = (step for step in restore.steps if step.kind is StepKind.VOLUME and step.backup)
        return [step for step in steps if volume_of(step, await self._manifest(step.backup)).driver != DRIVER]

    async def _run(self, restore: Restore, expected: str) -> Json:
        for step in (each for each in restore.steps if each.backup and not each.done):
            if origin := restore_plan.origin(
                step, restore.backup, await self._manifest(step.backup), time.time_ns()
            ):
                self._report(origin)

        async def take(step: RestoreStep, node: Json | None) -> str:
            node_id = await self._take(step, node)
            self._dumps.note_written(step)
            return node_id

        run = Run(self._proxy, restore, take, self._report)
        await run.run(expected)
        warnings = [*await run.warnings(), *still_awaited(run.steps, await claimed_data(self._swarm))]
        outcome = {"AbsentNodes": sorted(run.absent), "Errors": run.errors, "Warnings": warnings}
        return outcome | {"Resume": restore.resume_command}

    async def _take(self, step: RestoreStep, node: Json | None) -> str:
        if step.kind is StepKind.NODE:
            if node is None:
                raise AbsentNode(step.host)
            spec = node["Spec"] | {"Labels": step.labels | (node["Spec"].get("Labels") or {})}
            await self._proxy.call(
                "POST", f"/nodes/{node['ID']}/update?version={node['Version']['Index']}", spec
            )
            self._report(f"{node['Description']['Hostname']} has the labels of the former node {step.host}")
            return ""
        manifest = await self._manifest(step.backup)
        if step.kind is StepKind.STACK:
            await restore_stack(
                self._proxy, await self._state(manifest), step.name, self._report, manifest.id
            )
            return ""
        if step.kind in (StepKind.EMPTY, StepKind.DUMP):
            await self._dumps.take(step, manifest, self._repository)
            return ""
        if step.kind is StepKind.IMAGE:
            state = await self._state(manifest)
            await restore_image(self._swarm, self._repository, step.name, manifest, state, self._report)
            return ""
        part, name = volume_of(step, manifest), step.target or step.name
        return await restore_volume(
            self._swarm, self._repository, part, name, node, self._report, force=self._force
        )

    async def _open(self, asked: ResumeRequest) -> None:
        root, membership = self._swarm.engine.data_root, self._swarm.membership()
        if asked.store is not None:
            opened, self._passphrase = await open_store(asked.store.store(), root), asked.store.passphrase
        else:
            opened = await open_own(self._proxy, membership.node_id if membership else "", root)
            record = await read_record(self._proxy)
            self._passphrase = record.settings.store.passphrase if record else ""
        self._repository, self._force = opened.repository, asked.force

    async def _backups(
        self, asked: StackRequest, concerns: Callable[[Missing], bool], stack: str = ""
    ) -> list[Manifest]:
        """Return the chosen backup, then as many earlier ones as its failed parts need.

        What it lacks is reported, as far as that `concerns` the restore, or the `stack` if one is given.
        """
        snapshots = await manifest_snapshots(self._repository, asked.backup or "")
        membership = self._swarm.membership()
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
        manifests: list[Manifest] = []
        lacking: set[str] = set()
        for snapshot in reversed(snapshots):
            if manifests and not lacking:
                break
            name, wanted = (
                ("cluster", manifests[0].cluster_id) if manifests else ("backup", asked.backup or "")
            )
            if wanted in ("", tag_of(snapshot, name)) and (
                each := await read_manifest(self._repository, snapshot.id)
            ):
                keys = {part.key for part in each.images} | {part.key for part in each.dumps}
                failed = (manifests[0] if manifests else each).failed
                keys |= {missing.key for missing in failed if stand_in(missing, each.volumes)}
                lacking = lacking - keys if manifests else {part.key for part in failed}
                manifests.append(each)
                self._manifests[each.id] = each
        if not manifests:
            which = f" {asked.backup}: leave out --backup for the newest" if asked.backup else ""
            raise NotFound(f"the repository has no backup{which}")
        chosen = manifests[0]
        self._report(f"restoring from backup {chosen.id}, {restore_plan.age(chosen.time, time.time_ns())}")
        if stack:
            concerns = partial(restore_plan.concerns_stack, state=await self._state(chosen), stack=stack)
        for missing in filter(concerns, chosen.failed):
            if any(part.key == missing.key for part in chosen.volumes):
                instead = "that of another node with this hostname stands for it"
                self._report(f"{missing.what} failed in this backup, and {instead}")
            elif missing.key in lacking:
                self._report(f"{missing.what} failed in this backup, and no backup has it")
        for missing in filter(concerns, chosen.left_out):
            self._report(f"{missing.what} is not in the backup: {missing.reason}")
        return manifests

    async def _manifest(self, backup: str) -> Manifest:
        if backup not in self._manifests:
            self._manifests[backup] = await find_manifest(self._repository, backup)
        return self._manifests[backup]

    async def _sealed(self, manifest: Manifest) -> bytes:
        return b"".join([piece async for piece in self._repository.verified(manifest.state)])

    async def _state(self, manifest: Manifest) -> View:
        if manifest.id not in self._states:
            source = io.BytesIO(await self._sealed(manifest))
            contents = await asyncio.to_thread(read_backup, source.read, self._passphrase)
            self._states[manifest.id] = contents.view
        return self._states[manifest.id]

    async def _await_own_node(self) -> None:
        deadline = time.monotonic() + READY_SECONDS
        while time.monotonic() < deadline:
            try:
                if await ready_nodes(self._proxy):
                    return
            except ShoalError as error:
                if error.status < 500:
                    raise
            await asyncio.sleep(0.3)


async def abort(swarm: ThisNode) -> list[str]:
    """End the restore, and return the services that start without all of their data. Raises ShoalError."""
    if (restore := await read_restore(swarm.proxy)) is None:
        raise NotFound(NO_RESTORE)
    await write_restore(swarm.proxy, restore.run, None)
    return sorted(restore.held)


async def status(swarm: ThisNode) -> Json | None:
    """Return the unfinished restore as the API shows it."""
    if (restore := await read_restore(swarm.proxy)) is None:
        return None
    steps = [
        {"Kind": s.kind, "Name": s.name, "Node": s.host, "Done": s.done, "Backup": s.backup}
        for s in restore.steps
    ]
    shown = {"Subject": restore.subject, "Backup": restore.backup, "StoppedBecause": restore.waits}
    if target := next((step.target for step in restore.steps if step.target), ""):
        shown["Target"] = target
    return shown | {"Steps": steps, "WaitingServices": sorted(restore.held), "Resume": restore.resume_command}


def _has_volume(name: str, host: str | None, backup: Manifest) -> bool:
    return any(each.name == name and host in (None, "", each.node) for each in backup.volumes)


def _has_stack(name: str, backup: Manifest) -> bool:
    return any(
        each.stack == name for parts in (backup.volumes, backup.images, backup.dumps) for each in parts
    )


def _has_it(backup: Manifest) -> str:
    return f"Backup {backup.id}, {restore_plan.age(backup.time, time.time_ns())}, has it"


def _with_other_backup(error: NotFound, other: Manifest | None) -> NotFound:
    """Advise a flag, not a new command: one without the user's --as would replace live data."""
    return NotFound(f"{error}. {_has_it(other)}").unless(f"--backup={other.id}") if other else error


def _hostnames(restore: Restore, state: View) -> set[str]:
    """Return the hostnames of a backup's nodes, with those whose parts come from earlier backups."""
    names = {node.description.hostname for node in state.all(Node)}
    return names.union(step.host for step in restore.steps) - {""}


def _new_run() -> str:
    return new_id(random.SystemRandom())
