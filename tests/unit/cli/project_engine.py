"""A fake engine that runs the project `shop`, and its folder."""

import json
from pathlib import Path
from typing import Any

import pytest

from cluster.values.stack_label import STACK
from tests.fakes.engine_api import Call, FakeEngine

Json = dict[str, Any]
COMPOSE = "name: shop\nservices:\n  web: {image: a}\n  db: {image: a}\n"


def service(
    key: str, *, stack: str = "shop", running: int = 1, needs: str = "", mode: str = "Replicated"
) -> Json:
    spec = {
        "Name": f"{stack}_{key}",
        "Labels": {STACK: stack} | ({"shoal.depends-on": needs} if needs else {}),
        "Mode": {mode: {}},
        "TaskTemplate": {"ContainerSpec": {"Image": "a"}},
    }
    status = {"RunningTasks": running, "DesiredTasks": 1}
    return {"ID": f"id-{stack}-{key}", "Version": {"Index": 1}, "Spec": spec, "ServiceStatus": status}


def task(key: str, slot: int, id: str, state: str = "running") -> Json:
    owner = {"ServiceID": f"id-shop-{key}", "NodeID": "n1", "Slot": slot}
    return {"ID": id, **owner, "DesiredState": "running", "Status": {"State": state}}


class Shop:
    """Tests change its `services` and `tasks`, which the lists follow."""

    def __init__(self, engine: FakeEngine, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        (folder / "compose.yaml").write_text(COMPOSE)
        monkeypatch.chdir(folder)
        self.engine = engine
        self.services = [service("web"), service("db"), service("web", stack="shop-staging")]
        self.tasks = [task("web", 1, "w1"), task("web", 2, "w2"), task("db", 1, "d1")]
        for each in self.services:
            for name in (each["ID"], each["Spec"]["Name"]):
                engine.on("GET", f"/services/{name}", each)
        engine.on("GET", "/services", self._services)
        for stack in ("shop", "other"):
            engine.on("GET", f"/shoal/stacks/{stack}", {"Name": stack})
            engine.on("GET", f"/shoal/stacks/{stack}/variables/values", {"Values": {}, "Marks": []})
        engine.on("POST", "/shoal/stacks/shop/verdict", {"Settled": True})
        engine.on("GET", "/tasks", self._tasks)
        engine.on("GET", "/nodes", [{"ID": "n1", "Description": {"Hostname": "host1"}}])

    def _services(self, call: Call) -> list[Json]:
        labels = json.loads(call.query.get("filters", "{}")).get("label")
        listed = [s for s in self.services if not labels or f"{STACK}={s['Spec']['Labels'][STACK]}" in labels]
        return [each if call.query.get("status") else each | {"ServiceStatus": None} for each in listed]

    def _tasks(self, call: Call) -> list[Json]:
        return [
            each for each in self.tasks if each["ServiceID"] in json.loads(call.query["filters"])["service"]
        ]
