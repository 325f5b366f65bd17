"""These are the problems of services whose local data is left or at risk. Pure."""

import shlex
from collections.abc import Iterator
from functools import partial

from cluster.extensions.failover import AFTER, NEVER
from cluster.extensions.storage.data import is_guarded
from cluster.objects import DataClaim, Node, Service
from cluster.objects.deployment import StepKind
from cluster.objects.notifications import Told
from cluster.values.problem import Area, Level, Problem
from cluster.volumes.databases import database_in
from manager.data.databases import one_replica_advice, sharing_advice
from manager.data.later_images import later_image_on
from manager.data.newest import replaced_copies
from manager.data.pinning import pinning
from manager.deployments.releases import released_steps
from manager.deployments.writers import declares_sharing
from manager.explain.data import DataFault, LeftData, replicas_together
from manager.explain.data_copies import replaced_copy_advice
from manager.explain.formatting import host, many, place, sentence
from manager.explain.runs import siblings
from manager.problems.services import SETBACK_SHOWN, of_service, service_kind
from manager.problems.snapshot import Detector, Snapshot
from manager.problems.standing import Standing
from manager.store.tables import stack_of

_kind = partial(service_kind, area=Area.DATA, level=Level.CRITICAL)

DATA_LEFT = _kind(
    "data-left-behind",
    meaning="A task runs without its earlier data, which lies on another node. If that node was removed, "
    "this shows for 5 minutes.",
    cure="Move the task back with `shoal task move`, or remove the old volume. The data guard prevents this.",
    ended="Service {subject} goes on without its earlier data, which was removed or given up.",
    hold=0,
)
STARTED_EMPTY = _kind(
    "data-starts-empty",
    level=Level.WARNING,
    meaning="A service's only task was replaced, and with it an anonymous volume, such as its image's "
    "`VOLUME`. This shows for 5 minutes.",
    cure=f"Mount a named volume there. If the data may go, add the label `{AFTER.label}=0`.",
    ended="Service {subject} goes on without what its earlier task had in anonymous volumes.",
)
SHARED_BY_REPLICAS = _kind(
    "data-shared",
    level=Level.INFO,
    meaning="A guarded service's replicas write one volume or folder, and no Compose file or label says so. "
    "The node has recognised no database there.",
    cure="Set `deploy.replicas` in the file, list the mount in `shoal.data.shared`, or keep one replica.",
    ended="The replicas of service {subject} no longer share data without a declaration.",
)
PREVENTS_FAILOVER = _kind(
    "data-prevents-failover",
    level=Level.INFO,
    meaning="A guarded service has a replicated volume, but also local data, for whose node it would wait.",
    cure=f"Give each of its volumes the driver `shoal`. If the local data may be lost, set `{AFTER.label}`.",
    ended="Local data no longer keeps service {subject} from failing over.",
)
REPLACED_COPY = _kind(
    "data-copy-replaced",
    level=Level.WARNING,
    meaning="A node that is up has a copy which a restore, an import or `shoal volume abandon` has replaced. "
    "It may have writes that the service lacks. With an explicit failover delay, this alarms nobody.",
    cure="Save it with `shoal volume export --node NODE`, then remove it with `shoal volume rm --node NODE`.",
    ended="No node that is up has a replaced copy of the data of service {subject}.",
)
_KINDS = {
    DataFault.LEFT: DATA_LEFT,
    DataFault.WRITERS: _kind(
        "data-two-writers",
        meaning="Two tasks write the same volume or folder, which can corrupt a database.",
        cure="Stop one, or list the mount in `shoal.data.shared`. The data guard prevents this.",
        ended="Service {subject} no longer writes its data beside another task. Check that data.",
    ),
    DataFault.DIVERGED: _kind(
        "data-diverged",
        meaning="A task has used an older copy of its data, so two copies have writes of their own. No new "
        "task starts on either.",
        cure="Choose one with `shoal volume abandon --node OTHER --to CHOSEN NAME`, which deletes nothing.",
        ended="Service {subject} goes on with one copy of its data.",
    ),
    DataFault.INNER: _kind(
        "data-misses-volume",
        level=Level.WARNING,
        meaning="An image's `VOLUME` lies inside a mount, so its data does not get into that mount.",
        cure="Mount the volume at the very path of the `VOLUME`.",
        ended="Service {subject} writes into its mounts again.",
    ),
}


def _detect(snapshot: Snapshot) -> Iterator[Problem]:
    has_claims = snapshot.view.count(DataClaim)
    for standing in snapshot.standings:
        service = standing.service
        yield from _started_empty(snapshot, standing)
        yield from _shared(snapshot, service)
        if service.spec.task_template.mounts and (pinned := pinning(snapshot.view, service)):
            why, advice = sentence(pinned.why), sentence(pinned.advice)
            yield of_service(service, PREVENTS_FAILOVER, "pinned", why, advice).planned()
        faults = standing.data_faults or list(_gone_with_node(snapshot, standing))
        if has_claims and not any(each.fault in (DataFault.LEFT, DataFault.DIVERGED) for each in faults):
            yield from _replaced(snapshot, service)
        for fault, kind in _KINDS.items() if faults else ():
            if notes := [each for each in faults if each.fault is fault]:
                more = f" The same holds {many(len(notes) - 1, 'more time')}." if notes[1:] else ""
                text = f"Service {service.spec.name}: {sentence(notes[0].why)}{more}"
                problem = of_service(service, kind, fault, text, sentence(notes[0].advice))
                yield problem._replace(causes=tuple(sorted({each.node_id for each in notes} - {""})))


def _replaced(snapshot: Snapshot, service: Service) -> Iterator[Problem]:
    view, spec = snapshot.view, service.spec
    copies = [copy for claim in view.claims_of(spec.name) for copy in replaced_copies(view, claim)]
    if not copies:
        return
    first = min(copies, key=lambda copy: (copy.source, copy.node.id))
    others = len({(copy.source, copy.node.id) for copy in copies}) - 1
    text = (
        f"Service {spec.name}: Node {first.node.display_name} still has the copy of {first.source} that was "
        "replaced. It may have writes that the service now lacks."
    )
    if others:
        text += f" The same holds {many(others, 'more time')}."
    advice = replaced_copy_advice(view, first)
    if image := later_image_on(first.node, first.source, service):
        text += f" {image} last ran on that copy, so {spec.task_template.image} may refuse or damage it."
        advice += (
            " If the service is to go on with those files, it needs that image: deploy it, or run "
            f"`shoal service update --image {shlex.quote(image)} {spec.name}`."
        )
    problem = of_service(service, REPLACED_COPY, "replaced", text, advice)
    # A failover delay has accepted this loss beforehand.
    yield problem if AFTER.get(spec.labels) in (None, NEVER) else problem.planned()


def _shared(snapshot: Snapshot, service: Service) -> Iterator[Problem]:
    view, spec = snapshot.view, service.spec
    for data, tasks in replicas_together(view, service) if is_guarded(spec.labels) else ():
        if database_in([data], (task.status for task in tasks)):
            continue
        if not declares_sharing(released_steps(view, stack_of(service)).get((StepKind.SERVICE, spec.name))):
            text = f"Service {spec.name}: {len(tasks)} replicas write {data}, and no file or label says so."
            advice = (
                f"If the program allows several writers, {sharing_advice(spec, data)}. Otherwise run "
                f"{one_replica_advice(spec)}."
            )
            yield of_service(service, SHARED_BY_REPLICAS, "shared", text, advice).planned()
        return


def _started_empty(snapshot: Snapshot, standing: Standing) -> Iterator[Problem]:
    """Several replicas, and the runs of a job, can't mean to keep data in anonymous volumes."""
    service, view = standing.service, snapshot.view
    if standing.desired != 1 or standing.run is not None or AFTER.get(service.spec.labels) == 0:
        return
    for task in standing.running:
        paths = task.status.container.anonymous_volumes if task.status.container else ()
        if not paths or snapshot.now - task.running_at >= SETBACK_SHOWN:
            continue
        if before := [each for each in siblings(view, task) if each.running_at and each.id != task.id]:
            text = (
                f"Service {service.spec.name}: Task {place(task)} runs without the data that the task before "
                f"it had in {', '.join(paths)}: each task gets an empty anonymous volume there."
            )
            where = host(view, before[-1].node_id)
            advice = f"`docker cp` on {where} may still get it from the ended container. {STARTED_EMPTY.cure}"
            yield of_service(service, STARTED_EMPTY, "empty", text, advice)._replace(
                since=task.running_at, causes=(task.id,) if task.restarts.count < 2 else ()
            )


def _gone_with_node(snapshot: Snapshot, standing: Standing) -> Iterator[LeftData]:
    """Nothing cures the first start after the removal of the data's node, so it shows only for a while."""
    view = snapshot.view
    for task in () if is_guarded(standing.service.spec.labels) else standing.running:
        gone = next((each for each in task.data_history if view.get(Node, each) is None), "")
        if gone and view.get(Node, task.data_node) is None and snapshot.now - task.running_at < SETBACK_SHOWN:
            yield LeftData(
                f"task {place(task)} runs on node {host(view, task.node_id)} without the data of its local "
                "volumes: their node was removed",
                "If it needs that data, use `shoal restore volume`, or let that machine join again.",
                node_id=gone,
            )


def _outcome(snapshot: Snapshot, told: Told) -> str:
    """The causes of data that was left are the nodes that have it."""
    view, service = snapshot.view, snapshot.view.get(Service, told.subject_id)
    if service is None:
        return ""
    hosts = {task.node_id for task in view.tasks_of_service(service.id) if task.running}
    if not hosts:
        return f"Service {told.subject} is stopped. Nothing was done about its data."
    nodes = [each for each in told.causes if each != told.kind] if told.kind == DATA_LEFT.name else []
    if nodes and hosts.issuperset(nodes):
        return (
            f"Service {told.subject} runs on node {host(view, nodes[0])} again, which has its earlier data."
        )
    if any(view.get(Node, each) is None for each in nodes):
        return f"Service {told.subject} goes on without its earlier data, whose node was removed."
    return ""


DETECTOR = Detector(
    (*_KINDS.values(), STARTED_EMPTY, PREVENTS_FAILOVER, SHARED_BY_REPLICAS, REPLACED_COPY), _detect, _outcome
)
