"""A spec from a client that reports no inputs is judged by what its stack remembers of them. Pure."""

from msgspec.structs import replace

from cluster.inputs.unreported import doubt_warnings, given_up, suspected_losses, with_unset_kept
from cluster.objects import Network, Service, Stack
from cluster.objects.stacks.inputs import ServiceInputs
from cluster.objects.stacks.stack import Defaults
from cluster.spec import ServiceSpec
from cluster.values.stack_label import DEFAULTS, STACK
from manager.admission.kept_settings import with_options, with_project_settings
from manager.admission.predecessors import predecessor
from manager.stacks.records import read_stack
from manager.store import View


def keep_unreported(
    view: View, spec: ServiceSpec, old: Service | None, *, from_shoal: bool
) -> tuple[ServiceSpec, list[str]]:
    """Return a safe stack's spec with the variables that a client without a report lacks, and warnings.

    Only a spec made from a file is completed. An edit of the stored spec, as by `service update`, still has
    the label of the defaults, and means what it says. Raises InvalidArgument for what can't be kept.
    A spec that is not `from_shoal` may be docker's, which prints no warnings for a service that it creates.
    """
    labels = (old.spec if old else spec).labels or {}
    if DEFAULTS in (spec.labels or {}) or STACK not in labels or (old and DEFAULTS not in labels):
        return spec, []
    stack = read_stack(view, labels[STACK])
    if stack.defaults is not Defaults.SAFE or not stack.inputs:
        return spec, []
    former = old.spec if old else _former_spec(view, stack, spec)
    inputs = stack.inputs.get(former.name, ServiceInputs()).inputs
    returns = view.by_name(Service, former.name) is None
    if returns and all(had.unused for had in inputs):  # a deployment since the removal has marked them
        inputs = tuple(replace(had, unused=False) for had in inputs)
    before = _with_network_names(view, former)

    def comparable(sent: ServiceSpec) -> ServiceSpec:
        """The stack's policy will put some settings back, so their absence is no change."""
        completed, _ = with_project_settings(view, sent, former)
        if not from_shoal:
            completed, _ = with_options(completed, former)
        return _with_network_names(view, completed)

    suspected = suspected_losses(comparable(spec), before, inputs) if returns and not from_shoal else []
    kept, warnings = with_unset_kept(
        spec, former, inputs, stack.variables, runs=old is not None, suspected=suspected
    )
    if inputs:
        warnings += doubt_warnings(comparable(kept), before, inputs, given_up(spec))
    return kept, warnings


def _with_network_names(view: View, spec: ServiceSpec) -> ServiceSpec:
    """A stored spec has its networks' ids, where a client sends their names."""
    attachments = []
    for each in spec.task_template.networks or ():
        network = view.get(Network, each.target)
        target = network.spec.name if network else each.target
        attachments.append(replace(each, target=target, aliases=sorted(each.aliases or ())))
    return replace(spec, task_template=replace(spec.task_template, networks=attachments))


def _former_spec(view: View, stack: Stack, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec that had a new service's name, or else one of its volumes at the same path."""
    volumes = {
        (each.source, each.target)
        for each in spec.task_template.mounts
        if each.type == "volume" and each.source
    }
    for name in stack.inputs if volumes and spec.name not in stack.inputs else [spec.name]:
        if former := predecessor(view, replace(spec, name=name)):
            mounts = {(each.source, each.target) for each in former.spec.task_template.mounts}
            if name == spec.name or volumes & mounts:
                return former.spec
    return ServiceSpec(name=spec.name)
