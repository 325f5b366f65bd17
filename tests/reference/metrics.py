"""docs/reference/metrics.md lists what the collectors report of a made-up node and cluster."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import yaml
from prometheus_client.metrics import MetricWrapperBase
from prometheus_client.metrics_core import Metric

from cluster.objects import Cluster, RootCA
from cluster.pki.identity import create_root_ca
from cluster.seams import SystemClock
from cluster.states import Role
from manager.metrics.cluster_state import backup_metrics, certificate_metrics, cluster_state, job_metrics
from manager.metrics.counts import Counts as ManagerCounts
from manager.metrics.measured import session_count
from manager.metrics.problems import problem_metrics
from manager.metrics.raft_state import RaftState, raft_state
from manager.metrics.volumes import volume_metrics
from manager.raft.status import RaftStatus
from manager.raft.storage.latency import SyncLatency
from manager.store import Transaction, View
from netplane.model import Requested
from shoal.daemon.metrics import node
from shoal.daemon.metrics.cadvisor import cadvisor_metrics, container_labels
from shoal.daemon.metrics.containers import Used, container_metrics
from shoal.daemon.metrics.counts import Counts as NodeCounts
from shoal.daemon.metrics.endpoint import manager_up
from tests.manual.blocks import ROOT
from tests.reference.markdown import codes, escaped, table
from worker.model.container import ContainerConfig

_ENGINE: Any = SimpleNamespace(
    id="",
    data_root=Path("/"),
    machine=SimpleNamespace(cpus=1, memory=1),
    images=SimpleNamespace(list=list, disk_usage=int),
)
_SAMPLE = {
    "cpu_stats": {
        "cpu_usage": {"total_usage": 0, "usage_in_usermode": 0, "usage_in_kernelmode": 0},
        "throttling_data": {},
    },
    "pids_stats": {"current": 0},
    "memory_stats": {"usage": 0, "stats": {}},
    "networks": {
        "eth0": {
            f"{way}_{key}": 0 for way in ("rx", "tx") for key in ("bytes", "packets", "errors", "dropped")
        }
    },
    "blkio_stats": {
        "io_service_bytes_recursive": [
            {"op": op, "major": 0, "minor": 0, "value": 0} for op in ("read", "write")
        ]
    },
}

Row = tuple[str, str, str, str]


def rendered() -> str:
    """Return a table for each kind of node that reports metrics, and one of the alerts."""
    sections = {
        "Every node": (
            "For Compose containers, the labels `service` and `stack` name the Compose service and project.",
            _every_node(),
        ),
        "Nodes of a cluster": ("A node reports these metrics while it is in a cluster.", _member()),
        "Managers": ("If `shoal_manager_up` is 0, the manager's other metrics are missing.", _manager()),
        "The cluster": (
            "Only the leader reports these metrics, so a sum over all nodes counts nothing twice.",
            _leader(),
        ),
        "Under cAdvisor's names": (
            "Series of containers also have the [container labels](#cadvisor-compatibility).",
            _cadvisor(),
        ),
    }
    header = ("metric", "type", "labels", "description")
    parts = [
        f"## {title}\n\n{note}\n\n{table(header, sorted(rows))}" for title, (note, rows) in sections.items()
    ]
    return "\n\n".join((*parts, "## Alerts", _alerts())) + "\n"


def _alerts() -> str:
    """Return the rules of monitoring/alerts.yml, with NAME for a label in a summary."""
    groups = yaml.safe_load((ROOT / "monitoring/alerts.yml").read_text())["groups"]
    rows = []
    for rule in (rule for group in groups for rule in group["rules"]):
        summary = re.sub(
            r"\{\{ \$(?:labels\.)?(\w+).*?\}\}",
            lambda found: found[1].upper(),
            rule["annotations"]["summary"],
        )
        rows.append((f"`{rule['alert']}`", rule["labels"]["severity"], rule.get("for", ""), escaped(summary)))
    return table(("alert", "severity", "fires after", "summary"), rows)


def _every_node() -> Iterator[Row]:
    yield from _rows(
        node.engine_metrics(_ENGINE, []),
        node.names_metrics({}),
        node.http_metrics({Requested("", "", ""): 1}),
        node.drop_metrics({}, 0),
        container_metrics([], []),
    )
    yield from _counted(NodeCounts())


def _member() -> Iterator[Row]:
    membership: Any = SimpleNamespace(node_id="", cluster_id="", role=Role.WORKER)
    certificate: Any = SimpleNamespace(not_before=0, not_after=0)
    return _rows(node.cluster_metrics(node.InCluster(membership, certificate, True, {"": True}), ""))


def _manager() -> Iterator[Row]:
    yield from _rows([manager_up(True)], raft_state(RaftState(RaftStatus(""), 0, SyncLatency(1), 0, 1)))
    yield from _counted(ManagerCounts())


def _leader() -> Iterator[Row]:
    tx = Transaction(View.empty())
    tx.create(Cluster(id="cluster", root_ca=RootCA(certificate=create_root_ca(SystemClock().now())[0])))
    view, _ = tx.commit(1, 0)
    return _rows(
        [session_count(0)],
        cluster_state(view),
        job_metrics(view, 0),
        backup_metrics(view),
        certificate_metrics(view),
        volume_metrics(view, 0),
        problem_metrics([]),
    )


def _cadvisor() -> Iterator[Row]:
    """These metrics declare no labels, so a container's samples show them."""
    config = ContainerConfig(id="container", args=(), layers=())
    for metric in cadvisor_metrics(_ENGINE, [Used((), _SAMPLE, True, config, 0)], {}, (), 0):
        labels = {name for sample in metric.samples for name in sample.labels}
        yield _row(metric, sorted(labels - container_labels(config, ()).keys()))


def _rows(*collectors: Iterable[Metric]) -> Iterator[Row]:
    return (_row(metric, vars(metric)["_labelnames"]) for collector in collectors for metric in collector)


def _counted(counts: NodeCounts | ManagerCounts) -> Iterator[Row]:
    for each in vars(counts).values():
        if isinstance(each, MetricWrapperBase):
            yield from (_row(metric, vars(each)["_labelnames"]) for metric in each.describe())


def _row(metric: Metric, labels: Iterable[str]) -> Row:
    name = metric.name + "_total" * (metric.type == "counter")
    return f"`{name}`", metric.type, codes(labels), escaped(metric.documentation)
