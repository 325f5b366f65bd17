"""Turns a wanted stack into steps, and tries each on a copy of the state with the caller's permissions."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from cluster.api.deployments import Refusal, WantedService, WantedStack
from cluster.errors import InvalidArgument, ShoalError
from cluster.extensions.autoscaling import replicas
from cluster.extensions.depends_on import COMPLETED, depends_on, whole_name
from cluster.extensions.sidecar import owner_of
from cluster.objects import Config, DeploymentStep, ReplicatedVolume, Secret, Service
from cluster.objects.deployment import Stage, StepAction, StepKind, StepState
from cluster.objects.deployment_policy import Kind
from cluster.rbac import Caller
from cluster.spec import ConfigSpec, ContainerSpec, NetworkSpec, SecretSpec, ServiceSpec, VolumeSpec
from cluster.validation.handover import claims
from cluster.validation.specs import mode_word
from cluster.values.stack_label import KEEPS_FILES, STACK
from cluster.volumes.task_data import mount_key
from manager.admission.host_names import named
from manager.admission.kept_settings import with_project_settings
from manager.admission.predecessors import predecessor
from manager.admission.safe_defaults import answering
from manager.admission.sidecars import group_faults
from manager.deployments import service_drafts
from manager.deployments.changes import service_changes
from manager.deployments.context import Context
from manager.deployments.kinds import networks, payloads, pulls, volumes
from manager.deployments.members import Member, first_members, members, needed_by, runs_once
from manager.deployments.one_off_jobs import is_never_undone, is_one_off
from manager.deployments.plan_text import by_hand_warning, cron_warning
from manager.deployments.releases import released_steps, services_of
from manager.deployments.restart_policies import with_kept_policies
from manager.deployments.steps import kind_of
from manager.deployments.writers import kept_sharing, second_writers, with_shares, written_sources
from manager.orchestrator.readiness import CRASH, readiness
from manager.orchestrator.start_first import NoRoom
from manager.rbac import check_changes
from manager.rbac.scoped import scoped
from manager.replicated_volumes.mounts import adopted, adoption_warnings, rivalry, rivals
from manager.replicated_volumes.users import wanted_volumes
from manager.stacks.defaults import has_defaults
from manager.store import Transaction, View
from manager.store.service_keys import awaited_key
from manager.versions.payloads import behind

_Spec = TypeVar("_Spec", ServiceSpec, NetworkSpec, VolumeSpec, SecretSpec, ConfigSpec)
Draft = Callable[[Transaction], DeploymentStep]


class Planner:
    """Computes the steps of one deployment without changing the store.

    After the generator `run` is exhausted, `steps`, `refusals` and `warnings` hold the result, and `view` is
    the state as it would be after all steps. For a rollback, `earlier` has the steps of the target release,
    whose secrets and configs are to be brought back.
    """

    def __init__(
        self,
        view: View,
        context: Context,
        caller: Caller,
        wanted: WantedStack,
        earlier: Sequence[DeploymentStep] = (),
    ) -> None:
        self.view = self._before = view
        self.steps: list[DeploymentStep] = []
        self.refusals: list[Refusal] = []
        self.refused_services: list[Service] = []
        """The services whose steps were refused, and which are therefore not written to `view`.

        They are still checked for data loss, so that the user learns of all errors at once.
        """
        self.warnings: list[str] = []
        self._context, self._caller, self._wanted, self._earlier = context, caller, wanted, earlier
        self.now = context.now
        self._stack, self._policy = context.deployment.stack, context.deployment.policy
        self._present = {each.spec.name: each for each in services_of(view, self._stack)}
        self._released = released_steps(view, self._stack)
        own = [
            replace(each, spec=self._with_host_name(self._with_stack_label(each.spec)))
            for each in wanted.services
        ]
        own = with_kept_policies(view, self._stack, self._with_drivers(own))
        if self._policy.keeps_project_settings:
            own = [replace(each, spec=self._with_project_settings(each.spec)) for each in own]
        if context.deployment.safe:
            own = [replace(each, spec=self._with_kept_files(each.spec)) for each in own]
        gains_defaults = context.deployment.safe and not any(has_defaults(each.spec) for each in own)
        if not self._policy.is_restore or gains_defaults:
            spared = [old.spec for name in wanted.spare if (old := self._present.get(name))]
            own = with_shares(own, spared, safe=context.deployment.safe)
        others = self._present.keys() - {each.spec.name for each in own} if wanted.partial else set()
        every = members([*own, *(WantedService(spec=self._present[name].spec) for name in sorted(others))])
        self._members = [each for each in every if each.name not in others]
        self._recorded = [each for each in every if each.name in others]
        self._written = {} if earlier else {each.spec.name: each.spec for each in wanted.services}
        self._was_ready: dict[str, bool] = {}
        self._answered = answering(view, self._present.values())
        now = context.now + 2 * CRASH
        self._worked = {
            claim
            for old in self._present.values()
            if (held := claims(old.spec)) and readiness(view, old, now=now).works
            for claim in held
        }
        self._givers = {
            claim: old
            for each in self._members
            if (old := self._present.get(each.name))
            for claim in claims(old.spec) - claims(each.wanted.spec)
        }
        self._taking = {
            each.name
            for each in self._members
            if self._givers and not claims(each.wanted.spec).isdisjoint(self._givers)
        }

    def run(self) -> Iterator[None]:
        """Plan all steps. The generator yields often so that the caller can let other work run.

        Errors of single steps are collected in `refusals`. Raises InvalidArgument for a malformed request.
        """
        wanted, context = self._wanted, self._context
        new = {each.name for each in self._members} - self._present.keys() - self._taking
        names = first_members(self._members, new | self._one_off_jobs())
        upgraded = [each for each in self._members if each.name in context.upgrades]
        first = [each for each in self._members if each.name in names - context.upgrades.keys()]
        rest = [each for each in self._members if each.name not in names | context.upgrades.keys()]
        yield from self._networks()
        kept = {*wanted.spare, *(each.name for each in (*self._members, *self._recorded))}
        left_out = [each for name, each in self._present.items() if wanted.prune and name not in kept]

        if self._policy.is_restore:  # removals come first, as the restore keeps the other services waiting
            yield from self._remove(left_out, None, Stage.CLEAR, self._members)
        yield from self._remove(left_out, first, Stage.CLEAR)
        needed = needed_by(first, self._recorded)
        awaited, leaving = {each.name for each in needed}, {each.id for each in left_out}
        early = {name for each in (*upgraded, *first, *needed) for name in _payload_names(each.wanted.spec)}
        yield from self._payloads(
            Stage.PREPARE, lambda kind, name, exists: not exists or (kind, name) in early
        )
        for volume in wanted.volumes:
            yield from self._add(
                "volume",
                volume.name,
                partial(volumes.draft, context=context, spec=self._with_stack_label(volume)),
            )
        refused_objects = len(self.refusals)
        yield from self._record_services()
        yield from self._services(upgraded, Stage.UPGRADE)
        yield from self._followers(Stage.MIGRATE, lambda old: old.spec.name in awaited)
        yield from self._services(first, Stage.MIGRATE)
        yield from self._remove(left_out, rest if context.deployment.safe else None, Stage.PRUNE, rest)
        yield from self._payloads(Stage.ROTATE, lambda *_: True)
        yield from self._services(rest, Stage.UPDATE)
        if refused_objects:  # the services were planned for their data; their refusals would repeat these
            del self.refusals[refused_objects:]
            return
        yield from self._followers(Stage.UPDATE, lambda old: old.id not in leaving)
        yield from self._record_payloads()
        yield from self._remove(left_out, None, Stage.CLEAN_UP)
        yield
        self._check_writers()
        self._check_replicated_volumes()
        self._check_task_groups()
        yield
        self._link_partners()
        yield
        self.warnings += networks.move_warnings(self.view, self.steps)
        if images := pulls.drafts(self._before, context, self.steps):
            self.steps = [replace(step, position=at) for at, step in enumerate([*images, *self.steps])]

    def _one_off_jobs(self) -> set[str]:
        """Return the names of the services that run to completion like jobs, but are not in a job mode.

        The planner may deploy these services before the migrations, because a migration's dependency may need
        their results. The set is empty unless the stack has the safe defaults and a migration.
        """
        if not (self._context.deployment.safe and any(each.migration for each in self._members)):
            return set()
        others = (each for each in self._members if not runs_once(each.wanted.spec))
        return {e.name for e in others if is_one_off(self.view, self._present.get(e.name), e.wanted.spec)}

    def _networks(self) -> Iterator[None]:
        """Plan the steps for the networks.

        Recreating a network also updates the services that are attached to it. The updated services replace
        those in `_present`, so that later steps are drafted against them.
        """
        before, now = self.view, self._context.now + 2 * CRASH
        for network in self._wanted.networks:
            draft = partial(networks.draft, context=self._context, spec=self._with_stack_label(network))
            yield from self._add("network", network.name, draft)
        for name, old in self._present.items():
            if (moved := self.view.get(Service, old.id)) is not None and moved is not old:
                self._present[name], self._was_ready[old.id] = moved, readiness(before, old, now=now).works

    def _with_stack_label(self, spec: _Spec) -> _Spec:
        """Return the spec with the stack's label.

        Raises InvalidArgument if the spec has no name, or has another stack's label.
        """
        labels = spec.labels or {}
        if not spec.name or labels.get(STACK, self._stack) != self._stack:
            raise InvalidArgument(
                f"{spec.name or 'an object without a name'} cannot be part of stack {self._stack}: it needs "
                "a name, and must not have another stack's label"
            )
        return spec if STACK in labels else replace(spec, labels={**labels, STACK: self._stack})

    def _with_drivers(self, own: list[WantedService]) -> list[WantedService]:
        """Return the services, with their mounts' settings made to agree with existing replicated volumes.

        Warnings about the adjusted mounts are added to `warnings`.
        """
        if not self.view.count(ReplicatedVolume):
            return own
        gone = self._present.keys() - set(self._wanted.spare) if self._wanted.prune else set()
        keys = {mount_key(mount) for each in own for mount in each.spec.task_template.mounts}
        stored = (each.spec for key in keys for each in self.view.services_using(key))
        specs = {spec.name: spec for spec in stored if spec.name not in gone}
        specs |= {each.spec.name: each.spec for each in own}
        others, goes_back = list(specs.values()), not self._policy.from_files
        new = [replace(each, spec=adopted(self.view, each.spec, others, any_mode=goes_back)) for each in own]
        for before, after in zip(own, new, strict=True):
            self.warnings += adoption_warnings(before.spec, after.spec, others)
        return new

    def _with_kept_files(self, spec: ServiceSpec) -> ServiceSpec:
        """Return `spec` with the default to keep files, which no rollback or restore takes away. A stored
        service that lacks it gets it in `draft`."""
        old = self._present.get(spec.name)
        gets_it = KEEPS_FILES in (old.spec.labels or ()) if old else self._policy.keeps_files
        return service_drafts.with_kept_files(spec) if gets_it else spec

    def _with_project_settings(self, spec: ServiceSpec) -> ServiceSpec:
        """Return `spec`, plus the settings of the service's previous version that only `shoal deploy` sets.

        `spec` comes from `shoal stack deploy`, which cannot express those settings and would otherwise drop
        them. Without a previous version, `spec` is returned unchanged.
        """
        if (old := predecessor(self.view, spec)) is not None:
            spec, warnings = with_project_settings(self.view, spec, old.spec)
            self.warnings += warnings
        return spec

    def _with_host_name(self, spec: ServiceSpec) -> ServiceSpec:
        """Return the spec with a generated host name for its HTTP routes that specify none.

        A spec from a backup is returned unchanged.
        """
        if self._policy.is_restore:
            return spec
        try:
            return named(self.view, spec, self._present.get(spec.name))
        except InvalidArgument as error:
            raise InvalidArgument(f"service {spec.name}: {error}") from error

    def _add(self, kind: str, name: str, draft: Draft, **fields: object) -> Iterator[None]:
        """Draft a step, try it on the planner's copy of the state, and append it to `steps`.

        If the step fails, append the reason to `refusals` instead. `fields` override fields of the drafted
        step.
        """
        yield
        tx, deployment = Transaction(self.view), self._context.deployment
        seen, step = scoped(tx, self._caller), None
        try:
            step = replace(draft(seen), deployment_id=deployment.id, stack=self._stack, **fields)
            if step.action is StepAction.KEEP and step.object_kind is not StepKind.SERVICE:
                step = replace(step, state=StepState.APPLIED)
            was_ready = self._was_ready.get(step.object_id, step.was_ready)
            step = replace(step, position=len(self.steps), was_ready=was_ready)
            if step.object_kind is StepKind.SERVICE:
                released = self._released.get((step.object_kind, step.name))
                written, goes_back = self._written.get(step.name), not self._policy.from_files
                changes = service_changes(self.view, step, released, written, goes_back=goes_back)
                step = replace(step, changes=changes)
            self.warnings += by_hand_warning(step)
            if self._policy.kind is Kind.RELEASE:
                self.warnings += cron_warning(step, self._written.get(step.name))
            if step.state is StepState.PENDING:
                self.warnings += kind_of(step).apply(seen, self._context, step)
                check_changes(tx, self._caller)
            self.warnings += [each for each in kept_sharing(self.view, step) if each not in self.warnings]
        except ShoalError as error:
            cause = error.cause if isinstance(error, NoRoom) else ""
            self.refusals.append(
                Refusal(kind=kind, name=name, message=str(error), code=error.error_code, cause=cause)
            )
            if step is not None and step.service is not None:
                self._note_refused(step.object_id, step.service)
            return
        self.steps.append(step)
        if tx.touched:
            self.view, _ = tx.commit(self.view.index + 1, self._context.now)

    def _note_refused(self, service_id: str, spec: ServiceSpec) -> None:
        """Add a service to `refused_services`, unless the deploying user has no permission to write it.

        Those services are later checked for data loss, and the check's messages would tell an unauthorized
        user about the service's data.
        """
        tx, old = Transaction(self.view), self.view.get(Service, service_id)
        service = replace(old, spec=spec) if old else Service(id=service_id, spec=spec)
        with suppress(ShoalError):
            (tx.update if old else tx.create)(service)
            check_changes(tx, self._caller)
            self.refused_services.append(service)

    def _payloads(self, stage: Stage, is_due: Callable[[StepKind, str, bool], bool]) -> Iterator[None]:
        """Plan, in `stage`, the secrets and configs that have no step yet and that `is_due` accepts.

        `is_due` receives the object's kind, its name, and whether it already exists.
        """
        context = self._context
        drafts: dict[tuple[StepKind, str], Draft] = {}
        for secret in self._wanted.secrets:
            yield
            drafts.setdefault(
                (StepKind.SECRET, secret.name),
                partial(payloads.draft, context=context, spec=self._with_stack_label(secret), stage=stage),
            )
        for config in self._wanted.configs:
            yield
            drafts.setdefault(
                (StepKind.CONFIG, config.name),
                partial(payloads.draft, context=context, spec=self._with_stack_label(config), stage=stage),
            )
        for step in self._earlier:
            if step.object_kind in (StepKind.SECRET, StepKind.CONFIG):
                drafts[step.object_kind, step.name] = partial(
                    payloads.draft_earlier, context=context, earlier=step, stage=stage
                )
        planned = {(step.object_kind, step.name) for step in self.steps}
        for (kind, name), draft in drafts.items():
            yield
            exists = self.view.by_name(payloads.class_of(kind), name) is not None
            if (kind, name) not in planned and is_due(kind, name, exists):
                yield from self._add(kind, name, draft)

    def _services(self, group: Sequence[Member], stage: Stage) -> Iterator[None]:
        context = self._context
        for member in group:
            old, fields = self._unremoved(member.name), {"stage": stage, **self._handover(member)}
            if old is not None and self._changes_mode(member, old):
                removal = partial(service_drafts.draft_removal, context=context, old=old, replaced=True)
                yield from self._add(
                    "service", member.name, removal, stage=stage, gate=True, waits=member.waits
                )
                old, fields = None, {**fields, "one_way": True}
            elif old and not member.migration and mode_word(member.wanted.spec) != mode_word(old.spec):
                # The update is refused. The plan goes on as after the advised removal, to find what else is.
                update = partial(service_drafts.draft, context=context, member=member, old=old)
                removal = partial(service_drafts.draft_removal, context=context, old=old, replaced=False)
                refused_before = len(self.refusals)
                yield from self._add("service", member.name, update, **fields)
                if len(self.refusals) == refused_before:  # accepted: the service keeps its stored mode
                    continue
                yield from self._add("service", member.name, removal, stage=stage)
                old = None
            draft = partial(
                service_drafts.draft, context=context, member=member, old=old, answered=self._answered
            )
            if old is None and self._policy.rolls_back and self._worked & claims(member.wanted.spec):
                fields["was_ready"] = True  # it takes over the traffic of a service that worked
            yield from self._add("service", member.name, draft, **fields)

    def _record_services(self) -> Iterator[None]:
        for member in self._recorded:
            old, released = self._present[member.name], self._released.get((StepKind.SERVICE, member.name))
            draft = partial(
                service_drafts.draft_record, context=self._context, member=member, old=old, released=released
            )
            yield from self._add("service", member.name, draft)

    def _record_payloads(self) -> Iterator[None]:
        """Add steps that note the current versions of secrets and configs that a partial deployment skips.

        These are the stack's secrets and configs that only the services outside the deployment use. The steps
        change nothing, but let a later rollback to this release bring back the current contents.
        """
        used = {name for each in self._recorded for name in _payload_names(each.wanted.spec)}
        for kind, name in sorted(used - {(step.object_kind, step.name) for step in self.steps}):
            newest: Secret | Config | None = self.view.by_name(payloads.class_of(kind), name)
            if newest is not None and (newest.spec.labels or {}).get(STACK) == self._stack:
                now = DeploymentStep(id="", object_kind=kind, name=name, object_id=newest.id)
                draft = partial(
                    payloads.draft_earlier, context=self._context, earlier=now, stage=Stage.ROTATE
                )
                yield from self._add(kind, name, draft)

    def _unremoved(self, name: str) -> Service | None:
        """Return the named service, or None if the stack lacks it or an earlier planned step removes it."""
        old = self._present.get(name)
        return old if old is not None and self.view.get(Service, old.id) is not None else None

    def _changes_mode(self, member: Member, old: Service) -> bool:
        """Return whether a service must be recreated because it becomes, or stops being, a migration.

        Either change alters the service's mode, which an update cannot do.
        """
        if mode_word(member.wanted.spec) == mode_word(old.spec):
            return False
        if member.migration:
            try:
                return not service_drafts.keeps_form(
                    scoped(Transaction(self.view), self._caller), member, old
                )
            except ShoalError:
                return True
        return any(
            whole_name(other.spec, each.name) == member.name and each.condition == COMPLETED
            for other in self._before.services_with(awaited_key(member.name))
            if other.spec.name in self._present
            for each in depends_on(other.spec.labels)
        )

    def _handover(self, member: Member) -> dict[str, tuple[str, ...]]:
        """Return the step's fields for host names and ports that move between services.

        `moving` lists the host names and ports that this service takes from others or gives up. `partners`
        has the ids of the services from which it takes them.
        """
        old = self._present.get(member.name)
        taken = self._givers.keys() & claims(member.wanted.spec)
        given = claims(old.spec) - claims(member.wanted.spec) if old else set()
        partners = {self._givers[claim].id for claim in taken}
        return {"moving": tuple(sorted(taken | given)), "partners": tuple(sorted(partners))}

    def _check_writers(self) -> None:
        """Report each service that would begin to write the same data as a leftover service of the stack.

        A leftover service is no longer in the Compose files, but this deployment does not remove it. Add a
        refusal if either service uses the data guard, which allows only one writer. Otherwise add a warning.
        """
        wanted = self._wanted
        in_files = {*wanted.spare, *(each.name for each in self._members)}
        lost = [old for name in self._present.keys() - in_files if (old := self._unremoved(name))]
        stored = (
            (self._present.get(each.name), self.view.by_name(Service, each.name)) for each in self._members
        )
        writers = second_writers(self.view, stored, lost) if self._policy.checks_data else ()
        for name, text, guarded in writers:
            if guarded:
                self.refusals.append(Refusal(kind="service", name=name, message=text, flag="--prune"))
            else:
                self.warnings.append(f"service {name}: {text}")

    def _check_replicated_volumes(self) -> None:
        """Add a refusal for each replicated volume that several services would compete for.

        Only one task at a time can use such a volume. Add a warning instead if the services already shared
        the volume, or if the deployment is a rollback or a restore.
        """
        told = set()
        for service in filter(None, (self.view.by_name(Service, each.name) for each in self._members)):
            for name, others in rivals(self.view, service).items():
                if name in told:
                    continue
                told.add(name)
                text = rivalry(self.view, name, service, others)
                before = (self._before.get(Service, each.id) for each in (service, *others))
                if not self._policy.from_files or all(
                    old and replicas(old.spec) and name in wanted_volumes(old) for old in before
                ):
                    self.warnings.append(text)
                else:
                    self.refusals.append(Refusal(kind="volume", name=name, message=text))

    def _check_task_groups(self) -> None:
        """Add a refusal for each sidecar that would be invalid in its task group after all steps.

        The check is skipped for a restore, and if the plan is already refused.
        """
        if self.refusals or self._policy.is_restore:
            return
        for service in self.view.of_stack(Service, self._stack):
            name = service.spec.name
            faults = group_faults(self.view, service.spec) if owner_of(service.spec.labels) else ()
            self.refusals += (Refusal(kind="service", name=name, message=each) for each in faults)

    def _link_partners(self) -> None:
        """Add to each step's `partners` the services that take over host names or ports from its service.

        Until this call, the link goes one way: the taker's step has the id of the giver. An automatic
        rollback needs the link in both directions to move the host names and ports back.
        """
        takers: dict[str, set[str]] = {}
        for step in self.steps:
            for id in step.partners:
                takers.setdefault(id, set()).add(step.object_id)
        self.steps = [
            replace(step, partners=tuple(sorted({*step.partners, *takers[step.object_id]})))
            if step.object_id in takers
            else step
            for step in self.steps
        ]

    def _remove(
        self,
        left_out: Sequence[Service],
        blocked: Sequence[Member] | None,
        stage: Stage,
        coming: Sequence[Member] = (),
    ) -> Iterator[None]:
        """Plan the removal of the `left_out` services, which are no longer in the Compose files.

        If `blocked` is None, all of them are removed. Otherwise, `blocked` has services that are about to be
        deployed, and a left-out service is removed only if it is in their way, as after a rename: it writes
        the same data as one of them, or has a host name or port that one of them wants.

        If a removed service writes the same data as a service in `blocked`, the next stage waits until the
        removed service has stopped. If `blocked` is None or empty, `coming` takes its place in these
        comparisons.
        """
        group = blocked or coming
        data, claimed = set[str](), set[str]()
        for one in group if left_out else ():
            yield
            data.update(() if one.migration else written_sources(self.view, one.wanted.spec))
            claimed.update(claims(one.wanted.spec))
        for old in left_out:
            yield
            shares = not data.isdisjoint(written_sources(self.view, old.spec, old.id))
            moving = tuple(sorted(claimed & claims(old.spec)))
            in_the_way = blocked is None or shares or bool(moving)
            if in_the_way and self._unremoved(old.spec.name) is not None:
                draft = partial(service_drafts.draft_removal, context=self._context, old=old, replaced=False)
                yield from self._add("service", old.spec.name, draft, stage=stage, gate=shares, moving=moving)

    def _followers(self, stage: Stage, is_due: Callable[[Service], bool]) -> Iterator[None]:
        """Plan updates that move services outside the deployment to the current secrets and configs.

        This concerns the services that use an old version of one of the deployment's secrets or configs. Only
        the services that `is_due` accepts are planned in this `stage`.
        """
        view = scoped(Transaction(self.view), self._caller)
        newest: list[Secret | Config | None] = [
            view.get(payloads.class_of(step.object_kind), step.object_id)
            for step in self.steps
            if step.object_kind in (StepKind.SECRET, StepKind.CONFIG)
        ]
        own = {each.name for each in self._members}
        for old, spec in behind(view, list(filter(None, newest)), own):
            draft = partial(service_drafts.draft_follower, context=self._context, old=old, spec=spec)
            if is_due(old) and (self._policy.runs_jobs or not is_never_undone(self.view, old)):
                yield from self._add("service", old.spec.name, draft, stage=stage)


def _payload_names(spec: ServiceSpec) -> set[tuple[StepKind, str]]:
    container = spec.task_template.container_spec or ContainerSpec()
    secrets = {(StepKind.SECRET, each.secret_name) for each in container.secrets or ()}
    return secrets | {(StepKind.CONFIG, each.config_name) for each in container.configs or ()}
