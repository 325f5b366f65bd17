"""These metrics count the cluster's objects. Only the leader tells it, so that sums over all nodes are right.
Pure."""

from collections import Counter
from collections.abc import Iterator, Mapping

from prometheus_client.metrics_core import Metric

from cluster.objects import Config, Network, Node, Secret, Service, Task
from cluster.pki.root_ca import load
from cluster.rbac import STACK
from cluster.states import NodeState, TaskState, UpdateState
from cluster.telemetry.metrics import Values, alone, gauge
from manager.orchestrator.jobs.job import is_job
from manager.orchestrator.replicated import is_replicated, replicas
from manager.store import View
from manager.store.tables import KINDS

_OF_SERVICE = ("service", "stack")
_PAUSED = (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)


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
    desired: Values = [(labels, _desired(service, wanted)) for service, labels in lasting]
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


def _desired(service: Service, wanted: Mapping[str, int]) -> int:
    return replicas(service) if is_replicated(service) else wanted[service.id]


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
