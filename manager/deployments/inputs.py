"""The rule for missing inputs completes a wanted stack before it is planned, and judges the plan. Pure."""

import dataclasses

from msgspec.structs import replace

from cluster.api.deployments import WantedStack
from cluster.api.stacks.inputs import InputVerdict
from cluster.inputs.history import History
from cluster.inputs.rule import Judgement
from cluster.objects import Config, Secret
from cluster.spec import ServiceSpec
from cluster.values.stack_label import STACK
from manager.admission.unset_variables import keep_unreported
from manager.deployments.judging.survey import final_standing
from manager.deployments.releases import services_of
from manager.deployments.report import step_report
from manager.deployments.submission import Planned
from manager.stacks.inputs import records_after
from manager.stacks.records import read_stack
from manager.store import View


class DeploymentInputs:
    """`wanted` is the stack as a complete checkout would want it. `verdict` is known after `judge`."""

    def __init__(self, view: View, stack: str, wanted: WantedStack, *, from_files: bool) -> None:
        self._view, self._stack = view, stack
        self._present = {each.spec.name: each for each in services_of(view, stack)}
        running = {name: each.spec for name, each in self._present.items()}
        self._history = History(read_stack(view, stack).inputs, running)
        self._judgement: Judgement | None = None
        self._warnings: dict[str, None] = {}
        self.wanted, self.verdict = wanted, InputVerdict()
        if not from_files:
            return
        if wanted.inputs is not None:
            self._judgement = Judgement(wanted.inputs, self._history, self._has_object)
        services = [
            replace(each, written=each.written and self._keep(each.written), spec=self._keep(each.spec))
            for each in wanted.services
        ]
        self.wanted = replace(wanted, services=services, inputs=None)

    def _has_object(self, target: str) -> bool:
        kind, _, name = target.partition(":")
        stored = self._view.by_name(Secret, name) if kind == "secret" else self._view.by_name(Config, name)
        return stored is not None and (stored.spec.labels or {}).get(STACK) == self._stack

    def _keep(self, spec: ServiceSpec) -> ServiceSpec:
        if self._judgement is not None:
            return self._judgement.keep(spec)
        spec, warnings = keep_unreported(self._view, spec, self._present.get(spec.name))
        self._warnings |= dict.fromkeys(warnings)
        return spec

    @property
    def warnings(self) -> list[str]:
        """These say what is kept for a client that has reported no inputs."""
        return list(self._warnings)

    def judge(self, planned: Planned) -> Planned:
        """Return the plan of `wanted` with the obstacles, warnings and records that its inputs add."""
        if self._judgement is None:
            warnings = (*planned.deployment.warnings, *self._warnings)
            return dataclasses.replace(planned, deployment=replace(planned.deployment, warnings=warnings))
        steps = (step_report(step, final_standing(step)) for step in planned.steps)
        self.verdict, obstacles = self._judgement.conclude(steps)
        records = records_after(self._history, planned.after, self._stack, self._judgement.records)
        return dataclasses.replace(planned, obstacles=[*planned.obstacles, *obstacles], inputs=records)
