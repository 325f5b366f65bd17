"""Collects the part of a bundle that the API gives. Each answer keeps only the fields that are named here."""

from collections.abc import Collection, Mapping
from typing import Any

import msgspec

from cluster.protocol.diagnosis import HUNG_SECONDS, ClusterDiagnosis
from shoal.client.engine.requests import Engine
from shoal.tools.doctor.cluster import judge
from shoal.tools.support.bundle import Bundle
from shoal.tools.support.phrases import own_words

MAX_TASKS = 1000
_PLAIN, _TEXT = "plain", "text"
_Fields = Mapping[str, "str | _Fields"]


def _only(plain: str = "", /, **others: "str | _Fields") -> _Fields:
    """Allow the `plain` fields as they are. `others` are free text, or have fields of their own."""
    return {**dict.fromkeys(plain.split(), _PLAIN), **others}


_AMOUNTS = _only("NanoCPUs MemoryBytes Pids")
_UPDATES = _only("Parallelism Delay FailureAction Monitor MaxFailureRatio Order")
_VERSION = _only("Version ApiVersion Os Arch KernelVersion", Components=_only("Name Version"))
_INFO = _only(
    "Name SystemTime Containers ContainersRunning Images CgroupVersion DefaultRuntime LoggingDriver",
    Warnings=_TEXT,
    Swarm=_only(
        "NodeID NodeAddr LocalNodeState ControlAvailable Nodes Managers",
        Error=_TEXT,
        RemoteManagers=_only("NodeID Addr"),
        Cluster=_only(
            "ID CreatedAt RootRotationInProgress DefaultAddrPool SubnetSize DataPathPort",
            Spec=_only(
                Orchestration=_only("TaskHistoryRetentionLimit"),
                Raft=_only("SnapshotInterval KeepOldSnapshots ElectionTick HeartbeatTick"),
                Dispatcher=_only("HeartbeatPeriod"),
                CAConfig=_only("NodeCertExpiry"),
                EncryptionConfig=_only("AutoLockManagers"),
            ),
        ),
    ),
)
_NODE = _only(
    "ID CreatedAt",
    Spec=_only("Role Availability"),
    Description=_only(
        "Hostname", Platform=_only("Architecture OS"), Resources=_AMOUNTS, Engine=_only("EngineVersion")
    ),
    Status=_only("State Addr", Message=_TEXT),
    ManagerStatus=_only("Leader Reachability Addr"),
)
_SERVICE = _only(
    "ID CreatedAt UpdatedAt",
    Spec=_only(
        "Name Mode",
        TaskTemplate=_only(
            ContainerSpec=_only("StopGracePeriod", Mounts=_only("Type ReadOnly")),
            Resources=_only(Limits=_AMOUNTS, Reservations=_AMOUNTS),
            RestartPolicy=_only("Condition Delay MaxAttempts Window"),
        ),
        UpdateConfig=_UPDATES,
        RollbackConfig=_UPDATES,
    ),
    UpdateStatus=_only("State StartedAt CompletedAt", Message=_TEXT),
)
_TASK = _only(
    "ID ServiceID NodeID Slot CreatedAt DesiredState",
    Status=_only("State Timestamp", Err=_TEXT, ContainerStatus=_only("ContainerID ExitCode")),
)
_PROBLEM = _only("Kind Severity Stack Since", Subject=_TEXT)


def _pick(value: Any, allowed: str | _Fields, names: Collection[str]) -> Any:
    if value is None or allowed == _PLAIN:
        return value
    if isinstance(value, list):
        return [_pick(each, allowed, names) for each in value]
    if isinstance(allowed, str):
        return own_words(str(value), names)
    return {key: _pick(value[key], inner, names) for key, inner in allowed.items() if key in value}


class Answers:
    """This adds one engine's answers to a bundle."""

    def __init__(self, bundle: Bundle, engine: Engine) -> None:
        self._bundle, self._engine = bundle, engine
        self._names: set[str] = set()

    def add_version(self) -> None:
        """Add shoald's version. Raises ShoalError if it does not answer."""
        self._add("version.json", self._get("/version"), _VERSION)

    def add_cluster(self) -> None:
        """Add the node's state, and the cluster's if the node is a manager."""
        swarm = {}
        with self._bundle.collecting("the node's state"):
            swarm = self._add("info.json", self._get("/info"), _INFO)["Swarm"]
        state = swarm.get("LocalNodeState")
        if swarm.get("ControlAvailable", True):
            self._add_objects()
        else:
            self._bundle.missing["problems, nodes, services and tasks"] = (
                "this node is a worker: make a second bundle on a manager"
                if state == "active"
                else f"this node's cluster state is {state}"
            )
        if state == "active" and swarm.get("Nodes") != 1:
            with self._bundle.collecting("doctor's findings about other nodes"):
                self._add_diagnosis()

    def _add_objects(self) -> None:
        with self._bundle.collecting("the nodes"):
            for node in self._add("nodes.json", self._get("/nodes"), _NODE):
                self._names.update((node["ID"], node.get("Description", {}).get("Hostname", "")))
        with self._bundle.collecting("the services"):
            services = self._get("/services")
            for spec in (service["Spec"] for service in services):
                mounts = spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or ()
                self._names.update(each.get("Source", "") for each in mounts if each.get("Type") == "volume")
                self._names.add(spec["Name"])
            self._add("services.json", services, _SERVICE)
        with self._bundle.collecting("the tasks"):
            tasks = sorted(self._get("/tasks"), key=lambda task: task["UpdatedAt"])
            self._add("tasks.json", tasks[-MAX_TASKS:], _TASK)
        with self._bundle.collecting("the problems"):
            self._add_problems()

    def _add_problems(self) -> None:
        problems = self._get("/shoal/problems", output="false")
        self._names.update(each["Stack"] for each in problems)
        self._add("problems.json", problems, {**_PROBLEM, "Text": _TEXT})

    def _add_diagnosis(self) -> None:
        told = self._engine.request("GET", "/shoal/cluster/diagnosis", timeout=2 * HUNG_SECONDS)
        diagnosis = msgspec.convert(told, ClusterDiagnosis)
        self._names.update(node.hostname for node in diagnosis.nodes)
        for report in filter(None, (node.report for node in diagnosis.nodes)):
            self._names.update(word for each in report.findings for word in each.subject.split())
        found = [{"Nodes": each.nodes, "Level": each.level, "What": each.what} for each in judge(diagnosis)]
        self._add("doctor-cluster.json", found, _only("Nodes Level", What=_TEXT))

    def _get(self, path: str, **query: str) -> Any:
        return self._engine.request("GET", path, query=query)

    def _add(self, name: str, answer: Any, allowed: _Fields) -> Any:
        picked = _pick(answer, allowed, self._names)
        self._bundle.add(name, picked)
        return picked
