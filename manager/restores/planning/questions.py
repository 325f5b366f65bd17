"""The requests (*questions*) by which shoald has its manager complete the plan of a restore.

Each question carries a partial plan, the `Proposal`. The manager calls the question's `answer` method, which
adds to that proposal.
"""

import msgspec

from cluster.api.restore import IntoRequest
from cluster.errors import Conflict
from cluster.objects import Service
from cluster.objects.restore import StepKind
from cluster.volumes.backup import VolumeSource
from cluster.volumes.replicated import DRIVER
from manager.backup.manifest import DumpPart
from manager.restores.planning.definitions import definitions_of, to_create
from manager.restores.planning.drill_copies import propose_discards
from manager.restores.planning.dump_steps import NotLoaded
from manager.restores.planning.dump_volumes import propose_dumps, unfinished_loads, with_load_repeated
from manager.restores.planning.file_versions import check_own_files
from manager.restores.planning.into_checks import check_mapping, check_stacks
from manager.restores.planning.into_mapping import DataMapping, manifest_for_target
from manager.restores.planning.logins import propose_logins
from manager.restores.planning.project_files import overwrite_warnings
from manager.restores.planning.proposal import Proposal, Saved, with_users
from manager.restores.planning.second_writers import check_writers
from manager.restores.planning.stack_data import StackData
from manager.store import View


class _Question(msgspec.Struct, frozen=True, tag=True):
    """The base of shoald's planning requests to its manager.

    `proposal` is the restore plan to complete, and `volumes` are the volumes that the nodes have now.
    """

    proposal: Proposal
    volumes: list[VolumeSource] = []


class VolumeRestore(_Question, frozen=True):
    """A request to plan the restore of a volume's data, which leaves the specs of its services unchanged."""

    def answer(self, saved: Saved, present: View) -> None:
        """Add steps to the proposal that set the present passwords in restored databases, and run two checks.

        The checks report to the proposal if a PostgreSQL server could not read the restored files, or if
        files of the deployed project would overwrite restored files.
        """
        check_own_files(self.proposal, saved, present)
        propose_logins(self.proposal, saved, present)
        _warn_of_project_files(self.proposal, saved, present)


class StackDefinitions(_Question, frozen=True, kw_only=True):
    """A request for only a stack's saved services, and the networks, secrets and configs that they need.

    shoald sends the request just before it deploys those services, because the cluster's networks, secrets
    and configs may have changed since the restore was planned.
    """

    stack: str

    def answer(self, saved: Saved, present: View) -> None:
        """Set `proposal.definitions` to the stack's saved services and the objects that they need."""
        proposal, state = self.proposal, saved.states[self.proposal.restore.backup]
        report = proposal.lines.append
        proposal.definitions = definitions_of(state, present, self.stack, proposal.restore, report)


class StackRestore(_Question, frozen=True, kw_only=True):
    """A request to plan the restore of a stack's data and services.

    `chosen` is the backup id the user gave, or "".
    """

    stack: str
    chosen: str = ""

    def answer(self, saved: Saved, present: View) -> None:
        """Add the stack's saved services to the proposal, and steps that load dumps and set passwords.

        Add an obstacle (a reason to refuse the restore) if PostgreSQL could not read the restored files. Two
        services that would write the same data cause an obstacle if either has the data guard, or else a
        warning.
        """
        proposal, state = self.proposal, saved.states[self.proposal.restore.backup]
        proposal.restore = with_users(proposal.restore, self.volumes)
        propose_dumps(proposal, saved, present, self.stack, self.volumes)
        services = {each.spec.name: each for each in present.all(Service)}
        try:
            proposal.warnings += check_writers(state, self.stack, services, self.chosen)
        except Conflict as second_writer:
            proposal.obstacles.append(second_writer)
            own = state.of_stack(Service, self.stack)
            proposal.contested = {each.spec.name for each in own if each.spec.task_template.mounts}
        definitions = definitions_of(state, present, self.stack, proposal.restore, proposal.lines.append)
        proposal.definitions = definitions
        proposal.lines += (f"+ {kind} {spec.name}" for kind, _, spec in to_create(definitions))
        check_own_files(proposal, saved, present)  # a volume may come from an earlier backup
        propose_logins(proposal, saved, present)


class IntoRestore(_Question, frozen=True, kw_only=True):
    """A request to plan a restore with `--into`, which copies one stack's data into another stack.

    If the proposal has steps already, the restore is being resumed.
    """

    allow_production: bool = False
    allow_mismatch: bool = False

    def answer(self, saved: Saved, present: View) -> None:
        """Complete the proposal with the steps that copy the data, and with any warnings and obstacles.

        A resumed restore keeps the steps that it already has. Also set `proposal.renamed` to copies of the
        backups' manifests that use the target stack's names instead of the source stack's. Raises ShoalError.
        """
        proposal, restore, backups = self.proposal, self.proposal.restore, list(saved.manifests.values())
        source = StackData(saved.states[restore.backup], restore.source, saved.by_id)
        target = StackData(present, restore.subject.removeprefix("stack "), saved.by_id)
        mapping = DataMapping(backups, source, target)
        asked = IntoRequest(
            into=target.stack, allow_production=self.allow_production, allow_mismatch=self.allow_mismatch
        )
        if not restore.steps:
            check_stacks(mapping)
            proposal.restore = with_users(mapping.plan(), self.volumes)
            dumps = {e.part.key: e for e in reversed(mapping.copies) if isinstance(e.part, DumpPart)}
            proposal.dump_sizes = {each.target.name: each.part.stored.size for each in dumps.values()}
            proposal.lines += dict.fromkeys(mapping.lines(proposal.restore))
        if target.services:  # the target of a resumed restore may have been removed
            with proposal.gathering():
                proposal.warnings += check_mapping(mapping, self.volumes, asked)
        proposal.renamed = [manifest_for_target(each, proposal.restore.steps, target) for each in backups]
        if not restore.steps:
            _warn_of_project_files(proposal, Saved({each.id: each for each in proposal.renamed}, {}), present)
        if not restore.steps and not self.allow_production:
            propose_discards(proposal, present)


class RepeatedLoads(_Question, frozen=True):
    """A request to plan how a resumed restore retries the database dumps that it did not finish loading."""

    def answer(self, saved: Saved, present: View) -> None:
        """Add steps that empty the volumes of each unfinished dump, so that the dump is loaded again.

        For each such dump, a line tells the user that it will be loaded, or why it cannot be.
        """
        proposal = self.proposal
        for dump in unfinished_loads(proposal.restore):
            try:
                proposal.restore = with_load_repeated(proposal.restore, dump, self.volumes, present)
            except NotLoaded as reason:
                proposal.lines.append(f"cannot retry loading the dump of {dump.name}: {reason}")
            else:
                proposal.lines.append(f"the dump of {dump.name} will be loaded again, into empty volumes")


Question = VolumeRestore | StackDefinitions | StackRestore | IntoRestore | RepeatedLoads


def _warn_of_project_files(proposal: Proposal, saved: Saved, present: View) -> None:
    for step in proposal.restore.steps:
        if step.kind is StepKind.VOLUME and step.backup and not step.target:
            part = saved.manifests[step.backup].volume(step.name, step.host)
            if part.seeded and part.driver != DRIVER:
                proposal.warnings += overwrite_warnings(part, present)
