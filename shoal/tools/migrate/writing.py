"""Creates a swarm's objects in a cluster, each by its planned step."""

import base64
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from cluster.errors import ShoalError
from shoal.cli.output import print_line
from shoal.client.engine.requests import Engine, Json
from shoal.tools.migrate.pausing import paused
from shoal.tools.migrate.planning import Action, Step
from shoal.tools.migrate.swarm import hostname


@dataclass
class Writer:
    """The writer takes every step that it can, and remembers what the cluster refuses."""

    engine: Engine
    values: Mapping[str, bytes] = field(default_factory=dict)
    """This holds the secrets' values."""
    start: bool = False
    """With this, services run at once; otherwise they are created paused."""
    auth: Callable[[str], str] = lambda image: ""
    tell: Callable[[str], None] = print_line
    refused: list[str] = field(default_factory=list)

    def take(self, steps: Iterable[Step]) -> None:
        """Take the steps that create or update an object; existing objects stay as they are."""
        for step in steps:
            if step.action not in (Action.CREATE, Action.CHANGE):
                continue
            try:
                self._take(step)
            except ShoalError as error:
                if error.status >= 500:
                    raise
                self.refused.append(f"{step}: {error}")
                self.tell(f"{step}: refused: {error}")
            else:
                self.tell(f"{step}: {'created' if step.action is Action.CREATE else 'changed'}")

    def _take(self, step: Step) -> None:
        spec = {"Name": step.name, **step.spec}
        match step.kind:
            case "settings":
                self._settings(step.spec)
            case "node":
                self._label(step.name, step.spec["Labels"])
            case "network":
                self.engine.post("/networks/create", spec)
            case "config":
                self.engine.post("/configs/create", spec)
            case "secret":
                value = self.values.get(step.name)
                data = {} if value is None else {"Data": base64.b64encode(value).decode()}
                self.engine.post("/secrets/create", {**spec, **data})
            case "service":
                self.service(step.name, step.spec if self.start else paused(step.spec))

    def _settings(self, wanted: Json) -> None:
        current = self.engine.get("/swarm")
        spec = dict(current["Spec"])
        for part, values in wanted.items():
            spec[part] = {**(spec.get(part) or {}), **values}
        self.engine.post("/swarm/update", spec, version=current["Version"]["Index"])

    def _label(self, name: str, labels: Mapping[str, str]) -> None:
        for node in self.engine.get("/nodes"):
            if hostname(node) == name:
                spec = {**node["Spec"], "Labels": {**(node["Spec"].get("Labels") or {}), **labels}}
                self.engine.post(f"/nodes/{node['ID']}/update", spec, version=node["Version"]["Index"])

    def service(self, name: str, spec: Json) -> str:
        """Create a service from a portable spec, and return its id."""
        task = spec["TaskTemplate"]
        container = dict(task.get("ContainerSpec") or {})
        for kind in ("Secret", "Config"):
            if references := container.get(f"{kind}s"):
                container[f"{kind}s"] = self._with_ids(kind, references)
        body = {"Name": name, **spec, "TaskTemplate": {**task, "ContainerSpec": container}}
        auth = self.auth(str(container.get("Image", "")))
        headers = {"X-Registry-Auth": auth} if auth else {}
        return str(self.engine.request("POST", "/services/create", body=body, headers=headers)["ID"])

    def _with_ids(self, kind: str, references: Iterable[Json]) -> list[Json]:
        listed = self.engine.get(f"/{kind.lower()}s")
        ids = {each["Spec"]["Name"]: each["ID"] for each in listed}
        return [{**each, f"{kind}ID": ids.get(each[f"{kind}Name"], "")} for each in references]
