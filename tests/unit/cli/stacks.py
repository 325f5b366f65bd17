"""A fake of the API that the stack commands call."""

import json

from shoal.client.engine.requests import Json
from tests.fakes.engine_api import Call, FakeEngine


class Stacks:
    """An engine with as much of a cluster as a stack needs; tasks of a service run at once."""

    def __init__(self, engine: FakeEngine) -> None:
        self.engine = engine
        self.services: dict[str, Json] = {}
        self.secrets: dict[str, Json] = {}
        self.created: list[str] = []
        for path in ("/networks", "/configs"):
            engine.on("GET", path, [])
        engine.on("GET", "/services", lambda call: list(self.services.values()))
        engine.on("GET", "/secrets", lambda call: list(self.secrets.values()))
        engine.on("GET", "/tasks", self._tasks)
        engine.on("POST", "/networks/create", lambda call: self._made("network", call))
        engine.on("POST", "/secrets/create", lambda call: self._made("secret", call))
        engine.on("POST", "/services/create", lambda call: self._made("service", call))
        engine.on("POST", "/shoal/secrets/secret-s_key/versions", self._version)
        for image in ("nginx", "mysql"):
            engine.on("GET", f"/distribution/{image}/json", (503, "the registry does not answer"))

    def _made(self, kind: str, call: Call) -> Json:
        name = call.body["Name"]
        self.created.append(f"{kind} {name}")
        made = {"ID": f"{kind}-{name}", "Version": {"Index": 5}, "Spec": call.body}
        if kind == "secret":
            self.secrets[name] = made
        if kind == "service":
            self.services[name] = made
            self.engine.on("GET", f"/services/{made['ID']}", made)
            self.engine.on("POST", f"/services/{made['ID']}/update", {"Warnings": None})
            self.engine.on("DELETE", f"/services/{made['ID']}", lambda call: self.services.pop(name) and {})
        self.engine.on("DELETE", f"/{kind}s/{made['ID']}", {}) if kind != "service" else None
        return {"ID": made["ID"]}

    def _tasks(self, call: Call) -> list[Json]:
        ids = json.loads(call.query.get("filters", "{}")).get("service", [])
        return [
            {
                "ServiceID": id,
                "Slot": 1,
                "CreatedAt": "1",
                "DesiredState": "running",
                "Status": {"State": "running"},
            }
            for id in ids
        ]

    def _version(self, call: Call) -> Json:
        same = call.body["Data"] == self.secrets["s_key"]["Spec"]["Data"]
        id = "secret-s_key" if same else "secret-2"
        return {"ID": id, "Version": 1 if same else 2, "Services": [] if same else ["s_web"]}
