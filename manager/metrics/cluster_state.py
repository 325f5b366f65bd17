"""These metrics describe the cluster's objects, jobs, backups and HTTPS certificates. Pure.

Only the leader tells them, so that sums over all nodes are right.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from prometheus_client.metrics_core import Metric

from cluster.objects import Config, Network, Node, Secret, Service, Task
from cluster.objects.backup import BACKUP, CHECK
from cluster.pki.root_ca import load
from cluster.seams import SECOND
from cluster.states import NodeState, TaskState, UpdateState
from cluster.telemetry.metrics import Values, alone, gauge
from cluster.values.stack_label import STACK
from manager.certificate_status import statuses
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.jobs.job_outcome import present_run, problems
from manager.orchestrator.replicated import is_replicated, replicas
from manager.profile import profile
from manager.store import View
from manager.store.tables import KINDS

_OF_SERVICE = ("service", "stack")
_PAUSED = (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)
_OF_CERTIFICATE = ("host", "secret")


def stack_of(labels: Mapping[str, str] | None) -> str:
    """Return the stack that a service belongs to, "" if to none."""
    return (labels or {}).get(STACK, "")


def cluster_state(view: View) -> Iterator[Metric]:
    """Yield the metrics of nodes, services, tasks and the other stored objects."""
    yield gauge(
        "shoal_store_objects",
        "Objects in the cluster's state",
        [((kind,), view.count(cls)) for kind, cls in KINDS.items()],
        ("kind",),
    )
    yield gauge(
        "shoal_node_ready",
        "Whether a node is ready",
        (
            (
                (node.description.hostname, node.id, node.role.value, node.spec.availability.value),
                node.status.state is NodeState.READY,
            )
            for node in view.all(Node)
        ),
        ("node", "node_id", "role", "availability"),
    )
    yield from _tasks(view)
    if (cluster := view.cluster()) is not None and cluster.root_ca.certificate:
        yield gauge(
            "shoal_root_ca_expiry_timestamp_seconds",
            "When the certificate of the cluster's CA expires",
            alone(load(cluster.root_ca.certificate).not_valid_after_utc.timestamp()),
        )


def _tasks(view: View) -> Iterator[Metric]:
    """One walk over all tasks, which may be many thousands."""
    states: Counter[TaskState] = Counter()
    wanted: Counter[str] = Counter()
    running: Counter[str] = Counter()
    waiting: Counter[str] = Counter()
    down = {node.id for node in view.all(Node) if node.status.state is NodeState.DOWN}
    for task in view.all(Task):
        state = task.status.state
        states[state] += 1
        if task.desired_state > TaskState.COMPLETE:  # it should stop; the property takes twice as long
            continue
        if task.node_id in down or task.one_off is not None:  # it stands for no replica
            continue
        wanted[task.service_id] += 1
        if state is TaskState.RUNNING:
            running[task.service_id] += 1
        elif state < TaskState.ASSIGNED:
            waiting[task.service_id] += 1
    yield gauge(
        "shoal_tasks",
        "Tasks by state, including the task history",
        [((state.word,), states[state]) for state in TaskState],
        ("state",),
    )
    yield from _as_docker(view, states)
    services = [
        (service, (service.spec.name, stack_of(service.spec.labels))) for service in view.all(Service)
    ]
    lasting = [each for each in services if not is_job(each[0])]
    desired: Values = [(labels, _desired(view, service, wanted)) for service, labels in lasting]
    yield gauge(
        "shoal_service_tasks_desired",
        "Tasks that a service should have; jobs are left out",
        desired,
        _OF_SERVICE,
    )
    yield gauge(
        "shoal_service_tasks_running",
        "Tasks of a service that run; jobs are left out",
        [(labels, running[service.id]) for service, labels in lasting],
        _OF_SERVICE,
    )
    yield gauge(
        "shoal_service_tasks_waiting",
        "Tasks of a service that have no node yet; only for services that have any",
        [(labels, waiting[service.id]) for service, labels in services if service.id in waiting],
        _OF_SERVICE,
    )
    yield gauge(
        "shoal_service_update_paused",
        "1 for each service whose update or rollback was paused because tasks failed",
        [
            (labels, 1)
            for service, labels in services
            if service.update_status is not None and service.update_status.state in _PAUSED
        ],
        _OF_SERVICE,
    )


def _desired(view: View, service: Service, wanted: Mapping[str, int]) -> int:
    if not is_replicated(service):
        return wanted[service.id]
    return max(0, replicas(service) - len(profile(view, service).completed_slots))


def _as_docker(view: View, states: Mapping[TaskState, int]) -> Iterator[Metric]:
    """Under the names that dockerd's managers have, for dashboards that were made for them."""
    nodes = Counter(node.status.state for node in view.all(Node))
    by_state = [((state.value,), nodes[state]) for state in NodeState]
    yield gauge("swarm_manager_nodes", "Nodes by state", by_state, ("state",))
    tasks = [((state.word,), states[state]) for state in TaskState]
    yield gauge("swarm_manager_tasks_total", "Tasks by state", tasks, ("state",))
    yield gauge("swarm_manager_services_total", "Services", alone(view.count(Service)))
    yield gauge("swarm_manager_networks_total", "Networks", alone(view.count(Network)))
    yield gauge("swarm_manager_secrets_total", "Secrets", alone(view.count(Secret)))
    yield gauge("swarm_manager_configs_total", "Configs", alone(view.count(Config)))


def backup_metrics(view: View) -> Iterator[Metric]:
    """Yield the time of the newest complete backup, and the failures in a row."""
    cluster = view.cluster()
    backups = [cluster.backups] if cluster and cluster.backups else []
    yield gauge(
        "shoal_backup_last_success_timestamp_seconds",
        "When the newest backup without a failed part began; 0 if there is none",
        [((), each.complete_at // SECOND) for each in backups],
        (),
    )
    runs = [(kind, each.last(kind)) for each in backups for kind in (BACKUP, CHECK)]
    yield gauge(
        "shoal_backup_failures",
        "Backups, or checks of them, that failed in a row",
        [((kind,), run.failures if run else 0) for kind, run in runs],
        ("kind",),
    )


def certificate_metrics(view: View) -> Iterator[Metric]:
    """Yield the life of each host name's certificate, and the failed attempts to get one."""
    by_key = {(each.host, each.secret): each for each in statuses(view, view.all(Service))}
    lives = [(labels, each.validity) for labels, each in by_key.items() if each.validity]
    yield gauge(
        "shoal_http_certificate_start_timestamp_seconds",
        "When the certificate of a host name became valid",
        [(labels, life.begin // SECOND) for labels, life in lives],
        _OF_CERTIFICATE,
    )
    yield gauge(
        "shoal_http_certificate_expiry_timestamp_seconds",
        "When the certificate of a host name expires",
        [(labels, life.end // SECOND) for labels, life in lives],
        _OF_CERTIFICATE,
    )
    yield gauge(
        "shoal_http_certificate_failures",
        "Failed ACME attempts in a row for a host name",
        [(labels, each.record.failures) for labels, each in by_key.items() if each.acme],
        _OF_CERTIFICATE,
    )


def job_metrics(view: View, now: int) -> Iterator[Metric]:
    """Yield the metrics of all jobs. `now` by the wall clock, in ns."""
    jobs = [
        ((job.spec.name, stack_of(job.spec.labels)), problems(job, present_run(view, job), now))
        for job in view.all(Service)
        if is_job(job)
    ]
    yield gauge(
        "shoal_job_failed",
        "Whether a task of a job has failed, and no run has succeeded since",
        [(labels, state.failure is not None) for labels, state in jobs],
        _OF_SERVICE,
    )
    yield gauge(
        "shoal_job_missed",
        "Whether a job has missed a time of its schedule, and no run has succeeded since",
        [(labels, state.missed is not None) for labels, state in jobs],
        _OF_SERVICE,
    )
