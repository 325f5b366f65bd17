"""Begins, resumes, aborts and undoes restores, on behalf of the API of a manager's shoald."""

import asyncio
import random
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
from msgspec.structs import replace

from cluster.api.restore import (
    IN_A_CLUSTER,
    ClusterRequest,
    IntoRequest,
    RestoreRequest,
    ResumeRequest,
    StackRequest,
    UndoRequest,
    VolumeRequest,
)
from cluster.engine_json import Json
from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from cluster.ids import new_id
from cluster.objects import Node
from cluster.objects.restore import CLUSTER, NO_RESTORE, Restore, StepKind
from cluster.seams import SECOND
from manager.backup.manifest import Manifest, VolumePart
from manager.data.writers import stack_in
from manager.restores.destinations import check_apart, destination, destination_of, node_flags, with_ids
from manager.restores.final_check import Ending
from manager.restores.planning.dump_steps import is_sidecar
from manager.restores.planning.dump_volumes import unfinished_loads
from manager.restores.planning.logins import login_lines
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import RepeatedLoads, StackRestore, VolumeRestore
from manager.restores.progress import MAX_REASON, Phase
from shoal.backup.node import ThisNode
from shoal.backup.restoring import plan as restore_plan
from shoal.backup.restoring import reversal
from shoal.backup.restoring.cautions import cautions
from shoal.backup.restoring.copier import Copier
from shoal.backup.restoring.dump_loader import START_SECONDS
from shoal.backup.restoring.migrations import servers_to_restart
from shoal.backup.restoring.nodes import (
    check_up,
    check_used,
    further_lost_volumes,
    of_managers,
    with_node_names,
)
from shoal.backup.restoring.planner import ask
from shoal.backup.restoring.preflight import Preflight
from shoal.backup.restoring.present_nodes import name_of, present_names, ready_by_name, with_origins
from shoal.backup.restoring.run import PRIVATE, Run, read_restore, ready_nodes, write_restore
from shoal.backup.restoring.saved_nodes import namesakes
from shoal.backup.restoring.settling import settle
from shoal.backup.restoring.source import Source, with_other_backup
from shoal.backup.restoring.steps import StepTaker
from shoal.backup.restoring.whole_cluster import (
    former_hostnames,
    has_survived,
    is_on_this_machine,
    propose_cluster,
    starting_state,
)
from shoal.backup.volumes import claimed_data, list_volumes
from worker.volumes.store import check_name


class Restorer:
    """Carries out one API request to begin, resume, abort or undo a restore.

    Its methods return the outcome as the API's JSON, and raise ShoalError.
    """

    def __init__(
        self, swarm: ThisNode, report: Callable[[str], None], warn: Callable[[str], None] = lambda _: None
    ) -> None:
        self._warn = warn
        self._swarm, self._proxy, self._report = swarm, swarm.proxy, report
        self._source = Source(swarm, self._tell_plan)
        self._has_seen_plan = False
        self.only_waits = False
        """True once all data is written, and the restorer only waits for the services to become ready."""
        self._steps = StepTaker(swarm, self._source, report)
        self._copier = Copier(swarm, self._source, report)

    async def volume(self, name: str, asked: VolumeRequest) -> Json:
        """Restore one volume, either replacing its data or as a new volume named `asked.target`."""
        if (target := asked.target or "") == name:
            raise InvalidArgument(
                f"--as requires another name, not {name}. To replace the volume itself, omit --as"
            )
        check_name(target or name)
        await self._open(asked)
        volumes = await list_volumes(self._swarm)
        present = [each for each in volumes if each.name == (target or name)]
        users = sorted({service for each in present for service in each.services})
        if target and (present or await self._steps.has_data(target)):
            raise Conflict(f"volume {target} already exists. Choose another name for --as")
        backups = await self._source.backups(
            asked, lambda missing: missing.key.split(" ")[1:2] == [name], volume=name
        )
        state = await self._source.readable_state(backups[0])
        try:
            plan = restore_plan.volume_plan(backups, name, asked.from_node or "", target, users, state)
        except NotFound as error:
            other = await self._source.with_volume(backups[0], name, asked.from_node)
            raise with_other_backup(error, other) from None
        words = ["volume", name, *(["--as", target] if target else [])]
        words += ["--from-node", asked.from_node] if asked.from_node else []
        proposal = Proposal(plan, warnings=self._newer_points(asked, words))
        stacks = {each.stack for each in present if each.stack}
        if others := {each.name for each in volumes if each.stack in stacks and each.services} - {name}:
            proposal.lines.append(
                f"the stack's other volumes keep their current, newer data: {', '.join(sorted(others))}"
            )
        outcome = await self.carry_out(await self._source.planned(VolumeRestore(proposal)), asked)
        if not outcome["Errors"] or self.only_waits:
            return outcome
        if (left := await read_restore(self._proxy)) and left.steps[0].done:  # only its login is left
            return outcome
        # Nothing was replaced. The services may go on, unless they would start on an empty volume.
        is_guarded = any(each.claimed and each.problem for each in present)
        if users and not is_guarded and not await self._steps.has_data(name):
            held = f"{', '.join(users)} will stay stopped, because volume {name} has no data"
            return outcome | {"Warnings": [*outcome["Warnings"], held]}
        aborted = await self.abort(ResumeRequest(detach=True))
        if aborted["Errors"]:  # a single volume is replaced whole or not at all, so its services may go on
            aborted = await reversal.end_as_is(self._proxy)
        for warning in aborted["Warnings"]:
            self._warn(warning)
        raise Unavailable(f"the restore failed and was aborted: {outcome['Errors'][0]}")

    async def stack(self, name: str, asked: StackRequest) -> Json:
        """Restore a stack's data and its services' specs from a backup."""
        await self._open(asked)
        backups = await self._source.backups(asked, lambda _: True, name)
        specs = (each["Spec"] for each in await self._proxy.call("GET", "/services"))
        present = [spec["Name"] for spec in specs if stack_in(spec.get("Labels")) == name]
        state = await self._source.state(backups[0])
        plan = await self._stack_plan(backups, name, present)
        proposal = Proposal(plan, warnings=self._newer_points(asked, ["stack", name]))
        question = StackRestore(
            proposal, await list_volumes(self._swarm), stack=name, chosen=asked.backup or ""
        )
        proposal = await self._source.planned(question)
        for volume, service in restore_plan.unlisted_volumes(backups[0], state, name):
            proposal.warnings.append(
                f"volume {volume} is not restored, so service {service} may have no data: backup "
                f"{backups[0].id} lacks it{await self._source.other_backup_advice(backups[0], volume)}"
            )
        for lost in restore_plan.excluded_and_lost(state, name, await claimed_data(self._swarm)):
            proposal.warnings.append(
                f"volume {lost.source} will start empty, because it is excluded from backups and its node "
                f"{lost.hostname} is lost"
            )
        return await self.carry_out(proposal, asked)

    async def into(self, name: str, asked: IntoRequest) -> Json:
        """Restore the data of the stack `name` into the stack `asked.into`, whose specs stay unchanged."""
        if not asked.dry_run:
            await self._copier.await_backup()
        await self._open(asked)
        backups = await self._source.backups(
            asked, lambda missing: not missing.key.startswith("image "), name
        )
        await self._stack_plan(backups, name, ())  # it refuses a backup without the stack
        proposal = await self._copier.propose(backups, name, asked)
        proposal.warnings += self._newer_points(asked)
        return await self.carry_out(proposal, asked)

    def _newer_points(self, asked: StackRequest, words: Sequence[str] = ()) -> list[str]:
        """Return warnings about restore points that are newer than the chosen backup.

        `words` are the arguments of the user's `shoal restore` command, if known, so that the advice can
        repeat them.
        """
        if not words or asked.store is not None:
            return self._source.newer_points(lambda point: f"To use it, add --backup {point.id}")
        rest = shlex.join([*words, *node_flags(asked.nodes), *(["--force"] if asked.force else [])])
        return self._source.newer_points(
            lambda point: f"To use it, run `shoal restore {rest} --backup {point.id}`"
        )

    async def _stack_plan(self, backups: Sequence[Manifest], name: str, present: Sequence[str]) -> Restore:
        state = await self._source.state(backups[0])
        try:
            return restore_plan.stack_plan(backups, state, name, present)
        except NotFound as error:
            other = await self._source.with_stack(backups[0], name)
            raise with_other_backup(error, other) from None

    async def cluster(self, asked: ClusterRequest) -> Json:
        """Make this node the only manager of the backup's cluster, and bring the data back."""
        if asked.store is None:
            raise InvalidArgument("name the repository to restore the cluster from")
        if asked.state_only and asked.nodes:
            raise InvalidArgument("--node has no effect with --state-only, which restores no volumes")
        if self._swarm.membership() is not None and not asked.force:
            raise Conflict(f"{IN_A_CLUSTER}. `shoal restore resume` continues an unfinished restore")
        await self._open(asked)
        backups = await self._source.backups(asked, lambda _: not asked.state_only)
        options = RestoreRequest(
            listen_addr=asked.listen_addr or "",
            advertise_addr=asked.advertise_addr or "",
            data_path_addr=asked.data_path_addr or "",
            passphrase=await self._source.passphrase_of(backups[0]),
            force=asked.force,
        )
        state = await self._source.state(backups[0])
        plan = restore_plan.cluster_plan(backups, state)
        known = former_hostnames(plan, state, self._source.by_id)
        plan = replace(plan, hosts=with_origins(asked.nodes, known, self._source.aliases))
        proposal = await propose_cluster(self._swarm, self._source, plan, state, asked, options)
        proposal.warnings += await cautions(self._source, proposal.restore)
        await self._show_plan(proposal)
        if asked.dry_run:
            return _dry_run_outcome(proposal)
        self._tell_warnings(proposal)
        plan = replace(plan if asked.state_only else proposal.restore, run=_new_run())
        held = {each.name for each in self._swarm.engine.volumes.all()}  # before a task creates an empty one
        with TemporaryDirectory(prefix="restore.", dir=self._swarm.engine.data_root) as directory:
            file = Path(directory) / "backup"
            await asyncio.to_thread(file.write_bytes, await self._source.sealed(backups[0]))
            data_plan = None if asked.state_only else plan
            latest = self._source.lines(backups[0].cluster_id).latest
            restored = await self._swarm.node.restore(
                options,
                file,
                lambda old: starting_state(
                    old, backups[0], data_plan, time.time_ns(), self._source.passphrase, latest
                ),
            )
        self._report(f"cluster {restored.cluster_id} is restored, with this node as its only manager")
        encryption = cluster.spec.encryption_config if (cluster := state.cluster()) else None
        if encryption and encryption.auto_lock_managers:
            self._report(
                "autolock is on, so this manager requires the unlock key after each restart. Save the key "
                "that `docker swarm unlock-key` prints"
            )
        if not asked.state_only:
            return await self._run(plan, plan.run, asked, proposal.warnings)
        outcome: Json = {"AbsentNodes": [], "Errors": [], "Restored": True}
        if await read_restore(self._proxy) is None:  # else the backup was made during a copy between stacks
            outcome = await self._run(replace(plan, steps=()), "", asked)
        # The new node may not answer yet, and a volume may have moved to a worker since the backup.
        away = [e for e in await self._source.local_steps(plan) if not is_on_this_machine(e, held, state)]
        intact = [each for each in await list_volumes(self._swarm) if not (each.problem or each.left_behind)]
        lost = [step for step in away if not has_survived(step, intact)]
        return outcome | {"Warnings": [*proposal.warnings, *of_managers(lost, state.all(Node))]}

    async def resume(self, asked: ResumeRequest, without: Sequence[str] = ()) -> Json:
        """Continue the unfinished restore with its remaining steps, and skip the parts named in `without`."""
        if (restore := await read_restore(self._proxy)) is None:
            raise NotFound(NO_RESTORE)
        if restore.returns_to is not None and asked.nodes:
            raise InvalidArgument(f"--node has no effect on {restore.title}: each copy is on one node")
        held, restore = restore.held, restore_plan.without(restore, without)
        restore = await self._reopen(asked, restore)
        ready = await ready_nodes(self._proxy)
        up, choice = with_ids(ready), await self._choice(restore, asked, ready)
        stays = {old: new for old, new in restore.hosts.items() if old != new or "" not in choice}
        hosts = stays | choice
        steps = (
            replace(step, destination=choice.get(step.host) or destination(step.destination, choice, up))
            if step.destination
            else step
            for step in restore.steps
        )
        restore = replace(restore, steps=tuple(steps))
        local = await self._source.local_steps(restore)
        if changed := dict(choice.items() - restore.hosts.items()):
            left = [*local, *(step for step in restore.steps if step.kind is StepKind.NODE)]
            known = {step.host for step in left if not step.done}
            if restore.subject == CLUSTER:  # whose nodes may join later, or have had no data
                state = await self._source.state(await self._source.manifest(restore.backup))
                known |= former_hostnames(restore, state, self._source.by_id) - {step.host for step in left}
            else:
                check_up(changed, up)
            check_used(changed, known, up)
            check_apart(local, hosts, up)
        if without:
            starting = ", ".join(sorted(held - restore.held))
            also = f": {starting} may start with older data, or none" if starting else ""
            self._report(f"continuing without {', '.join(without)}{also}")
        await self._show_plan(Proposal(restore))
        return await self._run(replace(restore, run=_new_run(), hosts=hosts), restore.run, asked)

    async def abort(self, asked: ResumeRequest, *, as_is: bool = False) -> Json:
        """End the unfinished restore, and put back the data and specs that it has replaced.

        With `as_is`, put nothing back.
        """
        if as_is:
            return await reversal.end_as_is(self._proxy)
        membership = self._swarm.membership()
        plan = await reversal.reverse(self._proxy, membership.node_id if membership else "")
        if plan.restore is None:
            outcome = await reversal.end_as_is(self._proxy)
            return outcome | {"Warnings": [*plan.warnings, *outcome["Warnings"]]}
        return await self._run(plan.restore, plan.restore.run, asked, plan.warnings)

    async def undo(self, asked: UndoRequest) -> Json:
        """Undo a finished restore: put back the volumes' data and the services' specs from before it."""
        plan = await reversal.plan_undo(self._proxy, asked.restore or "")
        if plan.restore is None or asked.id not in (None, plan.id):
            raise Conflict("another restore has finished since the plan was shown. Run the command again")
        for line in () if asked.id else plan.lines:
            self._report(line)
        if asked.dry_run:
            return {"AbsentNodes": [], "Errors": [], "Warnings": list(plan.warnings), "ID": plan.id}
        for warning in () if asked.id else plan.warnings:
            self._warn(warning)
        waiting = ResumeRequest(detach=asked.detach, timeout=asked.timeout)
        outcome = await self._run(replace(plan.restore, run=_new_run()), "", waiting)
        return outcome | {"RemovedServices": list(plan.removed)}

    async def take_over(self, node_id: str) -> Json:
        """Ask the leader to assign the unfinished restore to this manager (`node_id`), and continue it."""
        if (claimed := await self._proxy.call("POST", f"{PRIVATE}/claim", {"NodeID": node_id})) is None:
            raise Conflict("the restore has ended, or continues on another manager")
        restore, asked = msgspec.convert(claimed, Restore), ResumeRequest()
        self._report(f"continuing {restore.title}")
        try:
            return await self._run(await self._reopen(asked, restore), restore.run, asked)
        except ShoalError as error:
            # Unless only the leader was missing, another attempt would fail too, so a user has to resume.
            left = await read_restore(self._proxy)
            if left is not None and left.run == restore.run and not left.waits:
                waits = f"it could not continue by itself: {error}"[:MAX_REASON]
                await write_restore(self._proxy, left.run, replace(left, runner="", waits=waits))
            raise

    async def _reopen(self, asked: ResumeRequest, restore: Restore) -> Restore:
        """Prepare an unfinished restore for continuing, and return the updated restore.

        The repository is opened, and each failed or interrupted load of a dump is reset to begin anew. A
        restore into another stack also waits for any running backup to end, and is then checked again.
        """
        await self._open(asked, restore)
        restore = await self._repeat_loads(restore)
        if restore.source:
            await self._copier.await_backup()
            await self._copier.resume(restore)
        return restore

    async def _choice(self, restore: Restore, asked: ResumeRequest, up: Mapping[str, Json]) -> dict[str, str]:
        """Return the `--node OLD=NEW` options, translated to the node names that `restore` uses."""
        if asked.nodes:
            await self._source.manifest(restore.backup)  # which tells the source the nodes' aliases
        known = {
            name for step in restore.steps for name in (step.host, step.destination)
        } | self._source.by_id
        choice = with_origins(asked.nodes, known, self._source.aliases).items()
        return {old: new if restore.hosts.get(old) == new else name_of(new, up) for old, new in choice}

    async def _repeat_loads(self, restore: Restore) -> Restore:
        """Return the restore with each failed or interrupted load of a dump reset, so that it begins anew."""
        if not unfinished_loads(restore):
            return restore
        question = RepeatedLoads(Proposal(restore), await list_volumes(self._swarm))
        proposal = await ask(self._proxy, question, Saved({}, {}))
        for line in proposal.lines:
            self._report(line)
        return proposal.restore

    async def carry_out(self, proposal: Proposal, asked: StackRequest) -> Json:
        """Run the `Preflight` checks and show the plan. Then run the restore, unless this is a dry run."""
        await Preflight(self._swarm, self._source, proposal, asked).check()
        proposal.warnings += await cautions(self._source, proposal.restore)
        if restarting := await servers_to_restart(self._proxy, proposal.restore):
            proposal.lines.append(
                "these services will be restarted, because they may migrate their database on startup: "
                f"{', '.join(restarting)}"
            )
        await self._show_plan(proposal)
        if asked.dry_run:
            return _dry_run_outcome(proposal)
        self._tell_warnings(proposal)
        restore = replace(proposal.restore, run=_new_run())
        return await self._run(restore, proposal.replaces_run, asked, proposal.warnings)

    async def _show_plan(self, proposal: Proposal) -> None:
        """Show the user the age of the data to restore, and then the restore's plan.

        If the proposal has obstacles, raise ShoalError instead of showing the plan.
        """
        restore = proposal.restore
        for step in (each for each in restore.steps if each.backup and not each.done):
            manifest = await self._source.manifest(step.backup)
            if line := restore_plan.age_line(step, restore.backup, manifest, time.time_ns()):
                self._tell_plan(line)
        proposal.check()
        for line in (*proposal.lines, *login_lines(restore)):
            self._tell_plan(line)

    def _tell_warnings(self, proposal: Proposal) -> None:
        """Show the proposal's warnings, unless the user has already seen and confirmed the plan."""
        for warning in () if self._has_seen_plan else dict.fromkeys(proposal.warnings):
            self._warn(warning)

    def _tell_plan(self, line: str) -> None:
        if not self._has_seen_plan:
            self._report(line)

    async def _open(self, asked: ResumeRequest, unfinished: Restore | None = None) -> None:
        if unfinished is not None:  # its steps have chosen the nodes' names
            self._source.by_id = {
                name for step in unfinished.steps for name in (step.host, step.source.split(" ")[-1])
            } - {""}
        elif not isinstance(asked, ClusterRequest):
            self._source.present_names = present_names(await self._proxy.call("GET", "/nodes"))
        self._steps.force = asked.force
        self._has_seen_plan = isinstance(asked, StackRequest) and asked.confirmed
        if unfinished is None or unfinished.backup:
            await self._source.open(asked)

    async def _run(
        self, restore: Restore, expected: str, asked: ResumeRequest, warnings: Sequence[str] = ()
    ) -> Json:
        """Save `restore` in the managers' state, execute its steps, and return the outcome for the API.

        The managers store one unfinished restore. `expected` must be the `run` id of the restore that they
        currently store, or "" if they store none.
        """
        # Another manager can continue only with the cluster's own repository.
        membership = self._swarm.membership() if asked.store is None else None
        restore = replace(restore, runner=membership.node_id if membership else "")
        self._steps.dumps.start_seconds = asked.timeout or START_SECONDS
        former: dict[str, str] = {}
        if restore.subject == CLUSTER:
            state = await self._source.state(await self._source.manifest(restore.backup))
            former = namesakes(state, self._source.by_id)
        while True:
            for step in (each for each in restore.steps if each.done and not each.is_given_up):
                self._steps.dumps.note_written(step)
            run = Run(self._proxy, restore, self._steps.take, self._report, former)
            await run.take_steps(expected)
            if run.phase is not Phase.INTERRUPTED:
                break
            self._report("the leading manager has changed, and the restore continues")
            restore, expected = await self._repeat_loads(run.restore), restore.run
        warnings = list(dict.fromkeys([*warnings, *await run.warnings()]))
        outcome: Json = {"AbsentNodes": sorted(run.absent), "Errors": run.errors}
        if run.awaited_namesakes:
            outcome |= {"AbsentHostnames": run.awaited_namesakes, "SeenNodes": run.seen}
        if run.phase is Phase.WRITTEN:
            outcome = await self._conclude(run, asked)
            warnings += outcome["Warnings"]
        outcome |= {"Warnings": warnings, "Resume": restore.resume_command}
        return reversal.with_reversal_fields(outcome, run.restore)

    async def _conclude(self, run: Run, asked: ResumeRequest) -> Json:
        """End a restore that has taken all its steps, and return the outcome for the API.

        Unless `asked.detach` is set, wait for the final check first.
        """
        restore = run.restore
        outcome: Json = {"AbsentNodes": [], "Errors": list(run.errors), "Warnings": [], "Restored": True}
        to_follow: list[tuple[VolumePart, str]] = []
        if restore.backup:
            outcome |= await self._skipped_fields(restore)
            outcome["Warnings"] += await settle(self._swarm, self._source, restore, self._report)
            to_follow = await self._further_lost_volumes(restore)
        also = frozenset(name for part, _ in to_follow for name in part.services)
        is_checked = await run.end(Ending(run=restore.run, also=also, timeout=int(asked.timeout * SECOND)))
        self.only_waits = True
        if asked.detach or not is_checked:
            return outcome
        result = await run.result()
        # Prefer the advice on the remaining volumes, which is based on the backup's contents.
        blocked = {
            text: text if to_follow else f"{text}. {advice}" for text, advice in result.blocked.items()
        }
        has_further_parts = restore.subject == CLUSTER or to_follow
        waiting = [
            blocked.pop(text) for text in result.blocked if has_further_parts or text in result.lacking
        ]
        waiting += result.waiting
        outcome["Errors"] += [*result.errors, *blocked.values()]
        outcome["Warnings"] += result.warnings
        is_ready = not outcome["Errors"] and not waiting
        return outcome | {"Waiting": [*waiting, *(advice for _, advice in to_follow)], "Ready": is_ready}

    async def _skipped_fields(self, restore: Restore) -> Json:
        """Return the outcome's fields that list the dumps and volumes which the restore has skipped."""
        fields: Json = {}
        given_up = [step for step in restore.steps if step.brings_data and step.is_given_up]
        for field, kind in (("DumpsNotLoaded", StepKind.DUMP), ("VolumesNotRestored", StepKind.VOLUME)):
            if names := sorted({step.name for step in given_up if step.kind is kind}):
                fields[field] = names
        if (dumps := fields.get("DumpsNotLoaded")) and not restore.source:
            saved = await self._source.state(await self._source.manifest(restore.backup))
            fields["SidecarDumps"] = [name for name in dumps if is_sidecar(name, saved)]
        return fields

    async def _further_lost_volumes(self, restore: Restore) -> list[tuple[VolumePart, str]]:
        """Return (volume, advice on restoring it) for each lost volume that the restored services still need.

        After the loss of a host, users may restore volumes one by one, and the stack works only once all of
        its volumes are back.
        """
        if restore.subject == CLUSTER or not any(step.services for step in restore.steps):
            return []
        manifest, present = await self._source.manifest(restore.backup), await list_volumes(self._swarm)
        listed, by_id = await self._proxy.call("GET", "/nodes"), self._source.by_id
        present, up = with_node_names(present, present_names(listed, by_id)), ready_by_name(listed, by_id)
        now = time.time_ns()
        return list(further_lost_volumes(restore, manifest.volumes, present, up, now, manifest.later_dates))


async def abort(swarm: ThisNode) -> list[str]:
    """End the unfinished restore without putting anything back, and return the services that still lack data.

    Raises ShoalError.
    """
    return list((await reversal.end_as_is(swarm.proxy))["Services"])


async def status(swarm: ThisNode, *, runs_here: bool = True) -> Json | None:
    """Return the unfinished restore's status as the API shows it, or None if there is no such restore.

    `runs_here` says whether this manager's shoald is taking the restore's steps.
    """
    if (restore := await read_restore(swarm.proxy)) is None:
        return None
    steps = [
        {"Kind": s.kind, "Name": s.name, "Node": s.host, "Done": s.done, "Backup": s.backup}
        | ({"Failed": True} if s.failed else {})
        for s in restore.steps
    ]
    shown: Json = {"Subject": restore.subject, "Backup": restore.backup, "StoppedBecause": restore.waits}
    shown["Title"] = restore.title
    if not (restore.waits or runs_here or restore.runner):
        shown["Interrupted"] = "maybe" if await _has_other_managers(swarm) else "yes"
    if awaited := await _awaited_nodes(swarm, restore):
        shown["AwaitedNodes"] = awaited
    if restore.awaits_nodes and awaited:
        shown |= {"Continues": True, "IfLost": reversal.lost_node_advice(restore, awaited)}
    elif restore.awaits_nodes:  # the node is back, and the leader is about to hand out the next step
        shown["StoppedBecause"] = ""
    if restore.returns_to is not None:
        shown["Reverses"] = "abort" if restore.aborts else "undo"
    if target := next((step.target for step in restore.steps if step.target), ""):
        shown["Target"] = target
    return shown | {"Steps": steps, "WaitingServices": sorted(restore.held), "Resume": restore.resume_command}


async def _awaited_nodes(swarm: ThisNode, restore: Restore) -> list[str]:
    """Return the names of the nodes that remaining steps need, but that are not up."""
    up = with_ids(await ready_nodes(swarm.proxy))
    replicated = restore.origin.owners if restore.origin else {}
    steps = (step for step in restore.steps if not step.done and (step.target or step.name) not in replicated)
    return sorted({destination_of(step, restore.hosts, up) for step in steps if step.host} - up.keys())


async def _has_other_managers(swarm: ThisNode) -> bool:
    return sum(bool(node.get("ManagerStatus")) for node in await swarm.proxy.call("GET", "/nodes")) > 1


def _dry_run_outcome(proposal: Proposal) -> Json:
    """Return the answer to a dry run."""
    warnings = list(dict.fromkeys(proposal.warnings))
    return {"AbsentNodes": [], "Errors": [], "Warnings": warnings, "Backup": proposal.restore.backup}


def _new_run() -> str:
    return new_id(random.SystemRandom())
