"""Checks a restore of a volume or stack before it begins. A restore of the whole cluster is not checked here.

The checks change nothing in the cluster.
"""

import time
from collections.abc import Collection, Sequence

import msgspec
from msgspec.structs import replace

from cluster.api.restore import StackRequest
from cluster.engine_json import Json
from cluster.errors import Conflict, NotFound, ShoalError
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.system.wall_clock import is_doubtful
from cluster.volumes.backup import NODE_DOWN, ClaimedData, VolumeSource, VolumeTarget
from cluster.volumes.replicated import DRIVER
from manager.backup.rehearsal import Definitions, Findings, Rehearsal, VolumeCopy
from manager.planning.comparison import listed
from manager.restores.destinations import destination_of
from manager.restores.planning.proposal import Proposal
from shoal.backup.images import has_image
from shoal.backup.node import ThisNode
from shoal.backup.restoring import migrations, nodes
from shoal.backup.restoring.parts import target_of
from shoal.backup.restoring.plan import without
from shoal.backup.restoring.planner import PLAN_SECONDS
from shoal.backup.restoring.present_nodes import name_of, present_names, ready_by_name, with_origins
from shoal.backup.restoring.room import Need, image_size, low_space_warnings, room_obstacles
from shoal.backup.restoring.run import read_restore
from shoal.backup.restoring.source import Source
from shoal.backup.restoring.stack import TOO_LARGE
from shoal.backup.volumes import claimed_data, list_volumes
from worker.replicated_volumes.disk import spare

_REHEARSAL = "/shoal/backup/restore/rehearsal"


class Preflight:
    """Checks a proposed restore and chooses its nodes.

    Obstacles, warnings and plan lines are added to the proposal.
    """

    def __init__(self, swarm: ThisNode, source: Source, proposal: Proposal, asked: StackRequest) -> None:
        self._swarm, self._source, self._proposal, self._asked = swarm, source, proposal, asked
        self._present: Sequence[VolumeSource] = ()
        self._claimed: Sequence[ClaimedData] = ()
        self._up: dict[str, Json] = {}
        self._names: dict[str, str] = {}

    @property
    def _restore(self) -> Restore:
        return self._proposal.restore

    async def check(self) -> None:
        """Run all checks. Raises ShoalError."""
        definitions = self._proposal.definitions
        listed = await self._swarm.proxy.call("GET", "/nodes")
        by_id = self._source.by_id.union(step.host for step in self._restore.steps)
        self._names, self._up = present_names(listed, by_id), ready_by_name(listed, by_id)
        self._present = nodes.with_node_names(await list_volumes(self._swarm), self._names)
        self._claimed = await claimed_data(self._swarm)
        await self._check_unfinished()
        await self._check_parts()
        await self._check_layers()
        await self._check_drivers()
        places: dict[tuple[str, str], str] = {}
        with self._proposal.gathering():
            places = await self._choose_nodes()
        await self._check_room(places)
        await self._check_room_for_images()
        placed = [self._with_node(step, places) for step in self._restore.steps]
        findings = await self._rehearse(replace(self._restore, steps=tuple(placed)), definitions)
        self._check_services(findings, definitions)
        await self._describe_volumes(places, findings)
        await self._describe_services(placed, findings, definitions)

    def _with_node(self, step: RestoreStep, places: dict[tuple[str, str], str]) -> RestoreStep:
        hostname = places.get((step.name, step.host))
        return replace(step, node_id=self._up[hostname]["ID"]) if hostname else step

    async def _check_unfinished(self) -> None:
        """Refuse the new restore, by adding an obstacle, if an earlier restore is unfinished.

        There are two exceptions:

        - The new restore replaces the earlier restore if the earlier one has stopped, both restore the same
          volume or stack, and the new one includes all remaining steps of the earlier one.
        - A dry run gets only a warning if the earlier restore is still running.
        """
        if (unfinished := await read_restore(self._swarm.proxy)) is None:
            return
        parts = (step for step in unfinished.steps if not (step.done or step.login))
        left = {(step.kind, step.name, step.host, step.target) for step in parts}
        coming = {
            (step.kind, step.name, host, step.target)
            for step in self._restore.steps
            for host in (step.host, *self._source.aliases.get(step.host, ()))
        }
        if unfinished.waits and unfinished.subject == self._restore.subject and left <= coming:
            self._proposal.replaces_run = unfinished.run
            self._proposal.lines.append(f"this replaces the failed restore from backup {unfinished.backup}")
        elif self._asked.dry_run and not unfinished.waits:
            self._proposal.warnings.append(
                f"this restore cannot begin until the restore of {unfinished.subject} has finished. See "
                "`shoal restore status`"
            )
        else:
            advice = f"run `{unfinished.resume_command}` or `shoal restore abort`"
            self._refuse(Conflict(f"the restore of {unfinished.subject} is not finished: {advice}"))

    async def _check_parts(self) -> None:
        lacking = [step for step in self._restore.steps if step.is_lacking]
        for step in lacking:
            text, other = await self._source.describe_lack(self._restore.backup, step)
            if other:
                text += f". To use that backup, add `--backup {other.id}`"
            text += (
                f". Without this data, {listed(step.services)} would start with the existing data, or with "
                "none"
            )
            if self._asked.allow_incomplete:
                self._proposal.warnings.append(text)
            else:
                self._refuse(NotFound(text).unless("--allow-incomplete"))
        self._proposal.restore = without(self._restore, [step.name for step in lacking])

    async def _check_drivers(self) -> None:
        """Check the volumes to restore that are now replicated volumes, and adapt their steps.

        - If a volume was local in the backup, its step is changed to write to the replicated volume.
        - If the backup has local volumes of that name from several nodes, the restore is refused instead.
        - If a replicated volume's node is unreachable, the restore is refused unless `--force` is given.
        """
        steps = [s for s in self._restore.steps if s.kind is StepKind.VOLUME and not s.target]
        local = await self._source.local_steps(self._restore)
        for volume in (each for each in self._present if each.driver == DRIVER):
            name, own = volume.name, [step for step in steps if step.name == volume.name]
            for step in (each for each in own if each in local):
                saved = [e.node for e in (await self._source.manifest(step.backup)).volumes if e.name == name]
                if len(saved) > 1:
                    message = (
                        f"volume {name} is replicated now, but the backup has a local volume of that name on "
                        f"each of {listed(saved)}. Choose a later backup, or restore one as a new volume "
                        f"with `shoal restore volume {name} --from-node {step.host} --as {name}-restored "
                        f"--backup {self._restore.backup}`"
                    )
                    self._refuse(Conflict(message))
                    break
                converted = (replace(s, host="", claims=()) if s is step else s for s in self._restore.steps)
                self._proposal.restore = replace(self._restore, steps=tuple(converted))
            if own and volume.problem == NODE_DOWN and not self._asked.force:
                message = (
                    f"volume {name} is on node {volume.hostname}, which is unreachable but may still be "
                    "writing to it. Reconnect that node, or make sure that its machine is off"
                )
                self._refuse(Conflict(message).unless("--force"))

    async def _check_layers(self) -> None:
        """Refuse the restore if the repository lacks one of the archives (layers) that make up a volume.

        Backups reuse the layers of earlier backups for unchanged files. A layer therefore goes missing if a
        user runs `restic forget` on the earlier backup.
        """
        steps = [each for each in self._restore.steps if each.kind is StepKind.VOLUME and each.backup]
        parts = [(step, part) for step in steps if (part := await self._source.volume(step)).layers]
        there = {each.id[:8] for each in await self._source.repository.snapshots()} if parts else set()
        for step, part in parts:
            if any(each.snapshot[:8] not in there for each in part.streams):
                message = (
                    f"backup {step.backup} needs a restic snapshot of volume {part.name} that is missing "
                    "from the repository. Choose another backup of `shoal backup ls` with --backup"
                )
                self._refuse(Conflict(message))

    async def _choose_nodes(self) -> dict[tuple[str, str], str]:
        """Choose the node to which each local volume is restored, and record the choice in the proposal.

        Return {(volume name, its node in the backup): target node's name}. Raises ShoalError.
        """
        local = await self._source.local_steps(self._restore)
        choice = self._choice({step.host for step in local})
        self._proposal.warnings += nodes.maybe_cut_off(local, self._present)
        replaced = nodes.hosts_without_data(local, self._present, choice, self._up)
        up = {hostname: node for hostname, node in self._up.items() if hostname not in replaced}
        plan = replace(
            self._restore, steps=nodes.follow_moved_volumes(self._restore.steps, self._present, choice, up)
        )
        moved = {step.name for step in plan.steps if step.destination}
        also = {each.hostname for each in self._present if each.claimed and each.name in moved}
        local = await self._source.local_steps(plan)
        hosts = nodes.settled(local, choice, up, also)
        self._proposal.restore = replace(plan, hosts=hosts)
        return {(step.name, step.host): destination_of(step, hosts, up) for step in local}

    def _choice(self, hosts: Collection[str]) -> dict[str, str]:
        """Return the `--node OLD=NEW` options, translated to the node names that the restore uses.

        Raises InvalidArgument.
        """
        choice = with_origins(self._asked.nodes, hosts, self._source.aliases).items()
        return {
            old if old in hosts else self._names.get(old, old): name_of(new, self._up) for old, new in choice
        }

    async def _check_room(self, places: dict[tuple[str, str], str]) -> None:
        needs, dumps = [], {} if self._asked.allow_unready else self._proposal.dump_sizes
        for step in (each for each in self._restore.steps if each.kind is StepKind.VOLUME and each.backup):
            part = await self._source.volume(step)
            hostname = places.get((step.name, step.host), "")
            if hostname or part.driver == DRIVER:
                id = self._up[hostname]["ID"] if hostname else ""
                target = target_of(
                    part, step.target or step.name, hostname, force=self._asked.force, node_id=id
                )
                needs.append(Need(target, part.size, dump_size=dumps.get(step.name, 0)))
        if len(self._up) == 1:  # else the scheduler chooses the node of a volume that does not exist yet
            for name in sorted(dumps.keys() - {each.target.name for each in needs}):
                target = VolumeTarget(
                    name=name,
                    driver="local",
                    hostname=min(self._up),
                    node_id=self._up[min(self._up)]["ID"],
                    force=self._asked.force,
                )
                needs.append(Need(target, 0, dump_size=dumps[name]))
        self._proposal.obstacles += await room_obstacles(self._swarm, needs)

    async def _check_room_for_images(self) -> None:
        steps = (each for each in self._restore.steps if each.kind is StepKind.IMAGE)
        sizes = [await image_size(self._source, e) for e in steps if not await has_image(self._swarm, e.name)]
        if sizes:
            self._proposal.warnings += low_space_warnings(
                "images", sum(sizes), spare(self._swarm.engine.data_root)
            )

    async def _rehearse(self, placed: Restore, definitions: Definitions | None) -> Findings:
        rehearsal = Rehearsal(restore=placed, definitions=definitions, settings=self._proposal.settings)
        try:
            body = msgspec.to_builtins(rehearsal)
            findings = await self._swarm.proxy.call("POST", _REHEARSAL, body, timeout=PLAN_SECONDS)
        except ShoalError as error:
            if error.status != TOO_LARGE:
                raise
            self._proposal.warnings.append(
                "ports, images and placement were not checked, because the leading manager cannot plan "
                f"this restore: {error}"
            )
            return Findings()
        found = msgspec.convert(findings, Findings)
        found.copies = [replace(e, hostname=self._names.get(e.node_id, e.hostname)) for e in found.copies]
        return found

    def _check_services(self, findings: Findings, definitions: Definitions | None) -> None:
        for refusal in findings.refusals:
            self._refuse(Conflict(refusal))
        # The rehearsal brings no lost data back, so it can't place the services that wait for some.
        lost = {each.name for each in self._present if each.problem}
        waiting = {name for step in self._restore.steps if step.name in lost for name in step.services}
        waiting |= {each.service for each in self._claimed if each.lost}
        advice = "Add a node that meets the service's requirements, or change an existing node"
        own = {name for step in self._restore.steps if step.kind is StepKind.STACK for name in step.services}
        if definitions and (added := sorted(own - {each.spec.name for each in definitions.wanted.services})):
            advice += (
                ". Services added since the backup still occupy resources. To remove them, run `shoal "
                f"service rm {' '.join(added)}`"
            )
        without_node = [
            (name, f"no node could run one of its tasks: {reason}. {advice}")
            for name, reason in findings.without_node.items()
            if name not in waiting | self._proposal.contested
        ]
        loaders = {step.name for step in self._restore.steps if step.kind is StepKind.EMPTY}
        for name, reason in sorted([*findings.without_image.items(), *without_node]):
            text = f"service {name} would not start after the restore, because {reason}"
            # A service that keeps its spec is no worse off for the restore, unless it must load a dump.
            if name in {*findings.rewritten, *loaders} and not self._asked.allow_unready:
                self._refuse(Conflict(text).unless("--allow-unready"))
            else:
                self._proposal.warnings.append(text)

    async def _describe_volumes(self, places: dict[tuple[str, str], str], findings: Findings) -> None:
        filled = {(each.volume, each.hostname) for each in findings.copies if not each.kept_as}
        filled |= {(e.name, "" if e.driver == DRIVER else e.hostname) for e in self._present if not e.problem}
        local = await self._source.local_steps(self._restore)
        for step in (each for each in self._restore.steps if each.kind is StepKind.VOLUME and each.backup):
            name, hostname = step.target or step.name, places.get((step.name, step.host), "")
            if step in local and not hostname:  # an obstacle says why
                continue
            subject = f"volume {name} on {hostname}" if hostname else f"volume {name}"
            self._proposal.lines.append(
                f"~ {subject}: replaced. Its current data, including writes since the backup, is kept as a "
                "separate copy"
                if (name, hostname) in filled
                else f"+ {subject}"
            )
            saved_at = (await self._source.volume(step)).time
            targets = {there for (volume, _), there in places.items() if volume == name}
            backup = await self._source.manifest(step.backup)
            doubtful = is_doubtful(backup.time, backup.later_dates, time.time_ns())
            copies = (
                replace(each, doubtful=doubtful or each.doubtful)
                for each in findings.copies
                if each.volume == name
            )
            newer = (each for each in copies if each.doubtful or each.used_at > saved_at)
            elsewhere = (each for each in newer if each.kept_as or each.hostname not in targets)
            self._proposal.warnings += map(_newer_copy, elsewhere)

    async def _describe_services(
        self, placed: Sequence[RestoreStep], findings: Findings, definitions: Definitions | None
    ) -> None:
        proposal, services = self._proposal, await self._swarm.proxy.call("GET", "/services")
        proposal.lines += findings.lines
        backup = await self._source.manifest(self._restore.backup)
        state = await self._source.state(backup) if definitions else None
        proposal.lines += await migrations.plan_lines(self._swarm.proxy, self._restore, state)
        if stopping := sorted(self._restore.held & {each["Spec"]["Name"] for each in services}):
            proposal.lines.append(
                f"these services will be stopped until the data is restored: {', '.join(stopping)}"
            )
        kept = [each for each in services if each["Spec"]["Name"] not in findings.rewritten]
        proposal.warnings += nodes.warnings(placed, list(self._up.values()), kept)
        when = " before the next deployment or rollback" if definitions else ""
        proposal.warnings += [
            f"{listed(changed)} of service {name} changed since the backup. If the restored database still "
            f"expects the old password, set the current password in the database{when}, or deploy the old "
            "value"
            for name, changed in sorted(findings.changed_settings.items())
        ]

    def _refuse(self, obstacle: ShoalError) -> None:
        self._proposal.obstacles.append(obstacle)


def _newer_copy(copy: VolumeCopy) -> str:
    name = copy.kept_as or copy.volume
    data, lacks = "newer data than the backup's", "lacks"
    if copy.doubtful:
        data, lacks = (
            "data that may be newer than the backup's (a clock was wrong, so the dates are unreliable)",
            "may lack",
        )
    return (
        f"{copy.hostname} still has volume {name} with {data}. That copy is kept, but the restored volume "
        f"{lacks} the copy's latest writes. To save the copy to a file that you can import later, run "
        f"`shoal volume export --node {copy.hostname} {name} newer.tar`"
    )
