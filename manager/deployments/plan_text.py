"""Formats a plan's steps as a short diff for people to read. Pure."""

from collections import Counter
from collections.abc import Iterable, Sequence

from cluster.api.deployments import SAFE
from cluster.networks.drivers import HOST
from cluster.objects import DeploymentStep, Service
from cluster.objects.deployment import FieldChange, StepAction, StepKind
from cluster.protocol.dataplane import GAP_HELD_FOR
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.spec.effective import update_config
from cluster.validation.handover import claims
from cluster.validation.specs import mode_word
from cluster.values.stack_label import DEFAULTS, OVERLAPS
from cluster.volumes.finishing import has_long_grace
from manager.data.members import group_services
from manager.deployments.members import runs_once
from manager.deployments.restarts import CRON_RETRIES, retries_for_ever
from manager.orchestrator.successors.kept_files import has_own_files, is_restart
from manager.planning.comparison import listed, printable
from manager.planning.file_keys import DEFAULTS_KEY, RESTARTS
from manager.profile import profile
from manager.profile.service import takes_traffic
from manager.replicated_volumes.problems import hostname
from manager.store import View
from manager.task_versions import same_version

MAX_STEPS = 40
_MAX_KEYS = 12
_SIGNS = {StepAction.CREATE: "+", StepAction.REMOVE: "-", StepAction.REPLACE: "!"}
_HOWS = ("emptied", "removed", "changed", "added")


def plan_lines(steps: Sequence[DeploymentStep], after: View | None = None) -> list[str]:
    """Return the text of a plan: a heading and the changed keys for each step that changes something.

    The list is empty if nothing changes. At most `MAX_STEPS` steps are shown, with priority for destructive
    steps and migrations, and the rest are only counted. `after` is the state with the plan applied.
    """
    changing = [step for step in steps if step.changed and step.object_kind is not StepKind.IMAGE]
    remade = {step.object_id for step in changing if step.action is StepAction.REPLACE}
    ranked = sorted(changing, key=lambda step: not _is_risky(step))
    shown = {step.id for step in ranked[:MAX_STEPS]}
    lines = list(_defaults_lines(changing))
    for step in changing:
        if step.id in shown:
            lines += [_heading(step, remade, after), *(f"    {each}" for each in change_lines(step.changes))]
    if rest := Counter((step.object_kind, step.action) for step in ranked[MAX_STEPS:]):
        counts = (f"{_counted(count, kind)} to {action}" for (kind, action), count in rest.items())
        lines.append(f"… and {', '.join(counts)}")
    lines += _folder_lines(changing, after) if after is not None else ()
    services = [step for step in steps if step.object_kind is StepKind.SERVICE]
    kept = {step.name for step in services} - {step.name for step in services if step.changed}
    if lines and kept and not remade:
        lines.append(f"Unchanged: {_counted(len(kept), 'service')}")
    return [printable(line) for line in lines]


def _folder_lines(steps: Iterable[DeploymentStep], view: View) -> list[str]:
    """Return a line for each host folder that the steps create, naming the nodes that get the folder."""
    hosts: dict[str, set[str]] = {}
    for step in steps:
        for node_id, paths in step.new_folders.items():
            for path in paths:
                hosts.setdefault(path, set()).add(hostname(view, node_id))
    return [f"+ folder {path} on {listed(sorted(hosts[path]))} (empty)" for path in sorted(hosts)]


def by_hand_warning(step: DeploymentStep) -> list[str]:
    """Return a list with one warning if the step overwrites manual changes, or else an empty list."""
    undone = [f"{each.field} {each.key}".strip() for each in step.changes if each.by_hand]
    text = (
        f"{step.object_kind} {step.name} was changed manually, and this deployment reverts the changes to: "
        f"{listed(undone)}"
    )
    return [printable(text)] if undone else []


def cron_warning(step: DeploymentStep, written: ServiceSpec | None) -> list[str]:
    """Return a list with one warning if the Compose file gives a cron job unlimited restarts, or else [].

    `written` is the spec as the file states it. The warning says how often a failed run will be retried:
    until it succeeds, or `CRON_RETRIES` times if Shoal has limited the retries in the step's spec. With
    limited retries, the warning is given only if the step changes the service.
    """
    if step.service is None or written is None or not retries_for_ever(written):
        return []
    endless = retries_for_ever(step.service)
    how = "until it succeeds" if endless else f"{CRON_RETRIES} times"
    text = (
        f"service {step.name} is a cron job, so its restart policy repeats a failed run {how}. To change "
        'this, set `restart: "no"` or `restart: on-failure:5`'
    )
    return [text] if endless or step.changed else []


def change_lines(changes: Sequence[FieldChange]) -> list[str]:
    """Return a line of text for each changed Compose key, but at most `_MAX_KEYS` lines.

    If there are more keys, the last line names the remaining keys without their values.
    """
    by_key: dict[str, list[FieldChange]] = {}
    for change in changes:
        if change.field not in (DEFAULTS_KEY, RESTARTS):
            by_key.setdefault(change.field, []).append(change)
    lines = [f"{key}: {_changes_text(each)}" for key, each in by_key.items()]
    if len(lines) > _MAX_KEYS:
        lines[_MAX_KEYS - 1 :] = [f"also {listed(list(by_key)[_MAX_KEYS - 1 :])}"]
    return [printable(line) for line in lines]


def _is_risky(step: DeploymentStep) -> bool:
    lossy = any(each.by_hand or each.how == "emptied" for each in step.changes)
    return lossy or step.migration or step.action in (StepAction.REMOVE, StepAction.REPLACE)


def _defaults_lines(steps: Iterable[DeploymentStep]) -> Iterable[str]:
    hows = {each.how for step in steps for each in step.changes if each.field == DEFAULTS_KEY}
    if hows:
        yield f"The stack {'stops' if 'removed' in hows else 'starts'} using the safe defaults."


def _heading(step: DeploymentStep, remade: set[str], after: View | None) -> str:
    kind = "migration" if step.migration else step.object_kind
    way = "; ".join(filter(None, (_effect_text(step, remade, after), _handover_text(step))))
    return f"{_SIGNS.get(step.action, '~')} {kind} {step.name}{f' ({way})' if way else ''}"


def _effect_text(step: DeploymentStep, remade: set[str], after: View | None) -> str:
    """Return the remark for a step's heading that says how the change takes effect, such as "no restart".

    Return "" if there is nothing to say. `remade` has the ids of the networks that the plan recreates.
    """
    if step.action is StepAction.REMOVE:
        return "is removed"
    if step.action is StepAction.REPLACE:
        return "is recreated: its services stop together, causing a short outage"
    if step.service is None:
        payload = step.object_kind in (StepKind.SECRET, StepKind.CONFIG)
        return "reverts to its earlier content" if payload and step.old_id and not step.changes else ""
    spec, before = step.service, step.before
    if step.no_start:
        return "stays stopped" if before else "is created, but not started"
    if before is not None and before.stopped:
        return "stays stopped" if step.follows else "is stopped, and will be started"
    runs = before is not None and not step.had_ended and not mode_word(spec).endswith("job")
    if runs and any(each.target in remade for each in spec.task_template.networks or ()):
        return "unavailable while its network is recreated"
    if before is not None and same_version(before.spec, spec):
        return "no restart" if step.changes else "only Shoal's own labels change; no restart"
    if step.migration:
        return "runs before the services are updated"
    if before is None:
        return ""
    if mode_word(spec).endswith("job") and not runs_once(spec):
        forced = any(each.field == RESTARTS for each in step.changes)
        return "runs now" if forced else "applies from its next run"
    if not runs:
        return "has ended, and runs again" if step.had_ended else "runs again"
    first = update_config(spec.update_config).order == "start-first"
    restarted = "is restarted; " if any(each.field == RESTARTS for each in step.changes) else ""
    tasks = after.tasks_of_service(step.object_id) if after else ()
    has_files = any(task.running and has_own_files(task) for task in tasks)
    if is_restart(before.spec, spec) and (restarted or has_files or not first):
        return "is restarted with its files; the old task stops first"
    service = after.get(Service, step.object_id) if after else None
    if after and service and not first and len(group_services(after, service)) > 1:
        in_turns = update_config(spec.update_config).parallelism == 1 and profile(after, service).written
        return (
            f"{restarted}the old task stops first{', one member of its group at a time' if in_turns else ''}"
        )
    return restarted + ("starts the new task first" if first else _stop_first_text(step))


def _handover_text(step: DeploymentStep) -> str:
    """Return a remark that host names or ports are unavailable while they move to another service.

    Return "" if the step gives none away.
    """
    if step.action is StepAction.REMOVE:
        moving = set(step.moving)
    else:
        moving = set(step.moving) - claims(step.service) if step.service and step.partners else set()
    return (
        f"{listed(sorted(moving))} will be unavailable while moving to another service, until that service "
        "is ready"
        if moving
        else ""
    )


def _stop_first_text(step: DeploymentStep) -> str:
    assert step.service is not None
    slow_to_stop = step.before is not None and has_long_grace(step.before.spec.task_template)
    if OVERLAPS in (step.service.labels or ()) and slow_to_stop:
        return "the new task starts while the old one finishes"
    replicated, at_once = step.service.mode.replicated, update_config(step.service.update_config).parallelism
    if at_once and (replicated is None or at_once < (replicated.replicas or 0)):
        return f"stops old tasks first, {_counted(at_once, 'task')} at a time"
    held = f"new connections wait up to {GAP_HELD_FOR // SECOND} s" if _holds_clients(step.service) else ""
    if takes_traffic(step.service) and any(
        each.type != "tmpfs" and not each.read_only for each in step.service.task_template.mounts
    ):
        outage = "an outage until the new task is ready or the update is rolled back"
        return f"has a volume, so the old task stops first: {held or outage}"
    if slow_to_stop:
        return "the old task stops first: an outage while it finishes, up to its stop_grace_period"
    return f"the old task stops first: {held or 'a short outage'}"


def _holds_clients(spec: ServiceSpec) -> bool:
    """Return whether Shoal makes all new connections to the service wait while its task is replaced.

    That is so if the stack has the safe defaults (`x-shoal: {defaults: safe}`), and clients cannot bypass the
    load balancer through host ports, the host network or DNS round robin.
    """
    reached_directly = (
        any(port.publish_mode == "host" for port in spec.ports)
        or any(network.target == HOST for network in spec.task_template.networks or ())
        or (spec.endpoint_spec is not None and spec.endpoint_spec.mode == "dnsrr")
    )
    return (spec.labels or {}).get(DEFAULTS) == SAFE and not reached_directly


def _changes_text(changes: Sequence[FieldChange]) -> str:
    if not changes[0].key and len(changes) == 1:
        change = changes[0]
        text = _values(change) if change.new else f"{change.how} (was {change.old})"
        return text.removesuffix(" (was )") + " (reverts a manual change)" * change.by_hand
    groups = {how: [_entry_text(each) for each in changes if each.how == how] for how in _HOWS}
    return "; ".join(f"{how} {listed(names)}" for how, names in groups.items() if names)


def _entry_text(change: FieldChange) -> str:
    notes = ", ".join(filter(None, (_values(change), "reverts a manual change" * change.by_hand)))
    return f"{change.key} ({notes})" if notes else change.key


def _values(change: FieldChange) -> str:
    return " → ".join(filter(None, (change.old, change.new)))


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count != 1)}"
