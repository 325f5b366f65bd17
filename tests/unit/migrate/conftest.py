"""Two clusters that only keep what they are told, and what a real dockerd 29.7 answered of its swarm."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from shoal.cli.main import main
from shoal.client.engine.requests import Json
from shoal.tools.migrate.reading import Answers
from tests.fakes.engine_api import Call, FakeEngine, serve

Run = Callable[..., "Result"]


@dataclass(frozen=True)
class Result:
    """What a command did."""

    status: int
    out: str
    err: str


@pytest.fixture
def recorded() -> Answers:
    """Eleven services of all kinds, read from a swarm of dockerd's by `shoal.tools.migrate.reading`."""
    return Answers(**json.loads((Path(__file__).parent / "dockerd-29.json").read_text()))


KINDS = ("nodes", "networks", "secrets", "configs", "services")


class FakeCluster:
    """Keeps objects; the tasks of services that are not in `sick` run at once."""

    def __init__(self, engine: FakeEngine, name: str, events: list[str]) -> None:
        """Args: events: where services' changes are written, for all clusters together."""
        self.objects: dict[str, dict[str, Json]] = {kind: {} for kind in KINDS}
        self.settings: Json = {
            "Version": {"Index": 7},
            "Spec": {"EncryptionConfig": {"AutoLockManagers": False}},
        }
        self.sick: set[str] = set()
        self.values: dict[str, str] = {}
        """What the secrets hold, which is never told."""
        self.engine = engine
        self._name = name
        self._events = events
        engine.on("GET", "/swarm", lambda call: self.settings)
        engine.on("POST", "/swarm/update", lambda call: self.settings.update(Spec=call.body))
        engine.on("GET", "/tasks", self._tasks)
        for kind in KINDS:
            engine.on("GET", f"/{kind}", partial(self._list, kind))
            engine.on("POST", f"/{kind}/create", partial(self._create, kind))

    def keep(self, kind: str, found: Json) -> None:
        """Have an object."""
        id = found.get("ID") or found["Id"]
        self.objects[kind][id] = {"Version": {"Index": 7}, **found}
        self.engine.on("POST", f"/{kind}/{id}/update", partial(self._update, kind, id))

    def spec(self, service: str) -> Json:
        """A service's specification."""
        specs = (each["Spec"] for each in self.objects["services"].values())
        return dict(next(spec for spec in specs if spec["Name"] == service))

    def _list(self, kind: str, call: Call) -> list[Json]:
        wanted = json.loads(call.query.get("filters", "{}"))
        return [
            each
            for id, each in self.objects[kind].items()
            if id in wanted.get("id", [id])
            and each.get("Spec", {}).get("Name", "").startswith(tuple(wanted.get("name", [""])))
        ]

    def _create(self, kind: str, call: Call) -> Json:
        id = f"{self._name}-{kind}-{call.body['Name']}"
        if kind == "secrets":
            self.values[call.body["Name"]] = call.body.pop("Data")
        network = {"Id": id, "Scope": "swarm", **call.body}
        self.keep(kind, network if kind == "networks" else {"ID": id, "Spec": call.body})
        self._tell(kind, call.body)
        return {"ID": id}

    def _update(self, kind: str, id: str, call: Call) -> Json:
        assert call.query["version"] == "7"
        self.objects[kind][id]["Spec"] = call.body
        self._tell(kind, call.body)
        return {}

    def _tell(self, kind: str, spec: Json) -> None:
        if kind == "services":
            self._events.append(f"{self._name}: {spec['Name']} {replicas(spec)}")

    def _tasks(self, call: Call) -> list[Json]:
        (id,) = json.loads(call.query["filters"])["service"]
        spec = self.objects["services"][id]["Spec"]
        sick = spec["Name"] in self.sick
        status = {"State": "failed", "Err": "exit 1"} if sick else {"State": "running"}
        return [
            {"ServiceID": id, "Slot": slot + 1, "DesiredState": "running", "Status": status}
            for slot in range(replicas(spec) or 0)
        ]


def replicas(spec: Json) -> int | None:
    """How many are wanted; None where that is no number."""
    mode = spec["Mode"]
    return int(mode["Replicated"]["Replicas"]) if "Replicated" in mode else None


@pytest.fixture
def events() -> list[str]:
    return []


@pytest.fixture
def old(tmp_path: Path, events: list[str], recorded: Answers) -> Iterator[FakeCluster]:
    """The recorded swarm."""
    with serve(tmp_path / "old.sock") as engine:
        cluster = FakeCluster(engine, "old", events)
        cluster.settings |= recorded.cluster
        for kind in KINDS:
            for found in getattr(recorded, kind):
                cluster.keep(kind, found)
        yield cluster


@pytest.fixture
def new(tmp_path: Path, events: list[str]) -> Iterator[FakeCluster]:
    """An empty cluster, with a node that is called as the old one's."""
    with serve(tmp_path / "new.sock") as engine:
        cluster = FakeCluster(engine, "new", events)
        cluster.keep("nodes", {"ID": "n", "Spec": {"Labels": {}}, "Description": {"Hostname": "mig"}})
        yield cluster


@pytest.fixture
def run(
    tmp_path: Path,
    old: FakeCluster,
    new: FakeCluster,
    capfdbinary: pytest.CaptureFixture[bytes],
    monkeypatch: pytest.MonkeyPatch,
) -> Run:
    """Run `shoal migrate` in the new cluster, with the old one as its source."""
    monkeypatch.setattr("shoal.tools.migrate.cutover.STABLE_SECONDS", 0.0)
    monkeypatch.setenv("SHOAL_MIGRATE_FROM", f"unix://{tmp_path / 'old.sock'}")

    def call(*words: str) -> Result:
        with pytest.raises(SystemExit) as ending:
            main(["--host", f"unix://{tmp_path / 'new.sock'}", "migrate", *words])
        out, err = capfdbinary.readouterr()
        assert isinstance(ending.value.code, int)
        return Result(ending.value.code, out.decode(), err.decode())

    return call
