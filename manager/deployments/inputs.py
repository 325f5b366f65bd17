"""Applies the rule for missing inputs (`cluster.inputs`) to a deployment. Pure.

Inputs are the values that a client reads besides the Compose files, such as variables and the files of
secrets. Before planning, inputs that the client lacks are filled in from the stack. After planning, the plan
is checked for missing and outdated inputs.
"""

import dataclasses
from functools import partial

from msgspec.structs import replace

from cluster.api.deployments import WantedStack
from cluster.api.stacks.inputs import InputReport, InputVerdict
from cluster.inputs.history import History
from cluster.inputs.rule import Judgement
from cluster.inputs.stale import Returning, returning_keys
from cluster.objects.deployment import DeploymentStep, StepKind, StepState
from cluster.rbac import caller_in
from cluster.spec import ServiceSpec
from manager.admission.predecessors import keepable_specs
from manager.admission.unset_variables import keep_unreported
from manager.deployments.judging.survey import final_standing
from manager.deployments.kinds.payloads import brings_content_back
from manager.deployments.releases import services_of
from manager.deployments.report import step_report
from manager.deployments.submission import Planned
from manager.stacks.inputs import has_object, records_after
from manager.stacks.records import read_stack
from manager.stacks.secret_values import secret_names, unmarked
from manager.store import View


class DeploymentInputs:
    """Fills in the inputs that a deployment's client lacks, and then checks the resulting plan.

    `wanted` is the requested stack with the missing values taken from the deployed stack. `verdict` is the
    result of the check, and is set by `judge`.
    """

    def __init__(self, view: View, stack: str, wanted: WantedStack, *, from_files: bool) -> None:
        self._view, self._stack = view, stack
        self._present = {each.spec.name: each for each in services_of(view, stack)}
        running = {name: each.spec for name, each in self._present.items()}
        stored, self._report = read_stack(view, stack), wanted.inputs or InputReport()
        secret = secret_names(view, stack, self._report)
        self._history = History(stored.inputs, running, keepable_specs(view, stored), secret)
        self._judgement: Judgement | None = None
        self._warnings: dict[str, None] = {}
        self.wanted, self.verdict = wanted, InputVerdict()
        if not from_files:
            return
        if wanted.inputs is not None:
            self._judgement = Judgement(wanted.inputs, self._history, partial(has_object, view, stack))
        services = [
            replace(each, written=each.written and self._keep(each.written), spec=self._keep(each.spec))
            for each in wanted.services
        ]
        self.wanted = replace(wanted, services=services, inputs=None)

    def _returning(self, planned: Planned) -> Returning:
        """Return the secrets, configs and settings that the plan reverts to an earlier release's values.

        Such a reversion suggests that the client's files are outdated.
        """
        released: dict[tuple[StepKind, str], list[DeploymentStep]] = {}
        for release in self._view.deployments_of(self._stack):
            for step in self._view.steps_of(release.id):
                if step.state is StepState.APPLIED:
                    released.setdefault((step.object_kind, step.name), []).append(step)
        objects, keys = set(), {}
        for step in (each for each in planned.steps if each.changed):
            earlier = released.get((step.object_kind, step.name), [])
            if step.service and (last := self._history.last_specs.get(step.name)):
                earlier_specs = [each.service for each in earlier if each.service]
                keys[step.name] = returning_keys(step.service, last, earlier_specs)
            elif brings_content_back(step, earlier):
                objects.add(f"{step.object_kind}:{step.name}")
        return Returning(objects, keys)

    def _keep(self, spec: ServiceSpec) -> ServiceSpec:
        if self._judgement is not None:
            return self._judgement.keep(spec)
        spec, warnings = keep_unreported(self._view, spec, self._present.get(spec.name), from_shoal=True)
        self._warnings |= dict.fromkeys(warnings)
        return spec

    @property
    def warnings(self) -> list[str]:
        """The warnings about variables that are missing from the request, and so keep their deployed values.

        The list is always empty if the client has reported which inputs it read, since `judge` then checks
        for missing inputs.
        """
        return list(self._warnings)

    def judge(self, planned: Planned) -> Planned:
        """Check a plan made from `wanted` for missing and outdated inputs, and set `verdict` to the result.

        Return a copy of the plan with the resulting refusals or warnings added. If the client has reported
        which inputs it read, the copy's field `inputs` has the input records to store with the stack.
        """
        if self._judgement is None:
            warnings = (*planned.deployment.warnings, *self._warnings)
            return dataclasses.replace(planned, deployment=replace(planned.deployment, warnings=warnings))
        steps = (step_report(step, final_standing(step)) for step in planned.steps)
        self._judgement.check_stale(self._returning(planned))
        self.verdict, obstacles = self._judgement.conclude(steps)
        records = records_after(self._history, planned.after, self._stack, self._judgement.records)
        marks = self.wanted.checkout.marks if self.wanted.checkout else ()
        secret = unmarked(self._view, self._stack, self._report, marks, caller_in(planned.deployment.caller))
        return dataclasses.replace(
            planned, obstacles=[*planned.obstacles, *obstacles], inputs=records, secret_values=secret
        )
