"""A deployment gives a stack's secrets and configs the content of their files.

A service has one previous spec, so a deployment may update it only once. The file's services get new versions
with the rest of their specs; other services roll to all of them in one write of the managers.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import TypedDict

from cluster.api.spec_json import spec_json
from shoal.client.answers import ContainerJson, ObjectJson, ServiceJson, SpecJson
from shoal.client.engine.requests import Engine, EngineError
from shoal.client.stacks.state import Present, find, name_of
from shoal.compose.sections.payloads import Payload
from shoal.compose.sections.services import Service, payloads_of
from shoal.compose.stack import Stack
from shoal.compose.syntax.node import ComposeError

_Key = tuple[str, str]
"""A secret or config is known by its kind and name."""
_ONE_BY_ONE = (404, 413)
"""Answers of an older manager, and to more content than one request or write holds."""


class _Version(TypedDict):
    ID: str
    Version: int
    Services: list[str]


class Contents:
    """The contents of one deployment are each written once."""

    def __init__(self, engine: Engine, stack: Stack, tell: Callable[[str], None]) -> None:
        self._engine = engine
        self._stack = stack
        self._tell = tell
        self._payloads: dict[_Key, Payload] = {}
        for kind, payloads in (("secret", stack.secrets), ("config", stack.configs)):
            for payload in payloads:
                self._payloads.setdefault((kind, payload.name), payload)
        self._ids: dict[_Key, str] = {}
        self.rolled: set[str] = set()
        """The managers have updated the services of these full names."""

    def create(self) -> None:
        """Create what is missing, and change nothing. Raises ComposeError if that is external."""
        for key in self._payloads:
            self._present(key)

    def write(self, service: Service | None = None) -> None:
        """Give the secrets and configs their content: all, or those that a service uses."""
        wanted = self._payloads.keys() if service is None else payloads_of(service)
        due = (key for key in self._payloads if key in wanted and key not in self._ids)
        old = {key: id for key in due if (id := self._present(key))}
        for (key, id), made in zip(old.items(), self._versions(old) if old else (), strict=True):
            self._ids[key] = made["ID"]
            if made["ID"] != id:
                self.rolled.update(made["Services"])
                own = (each.spec.name for each in self._stack.services if key in payloads_of(each))
                users = ", ".join(sorted({*own, *made["Services"]}))
                self._tell(
                    f"{' '.join(key)}: version {made['Version']}" + (f", for {users}" if users else "")
                )

    def is_written(self, service: Service) -> bool:
        """Return whether all that a service uses has its content."""
        return payloads_of(service) <= self._ids.keys()

    def ids(self, kind: str) -> dict[str, str]:
        """Return the ids of the secrets, or of the configs, that have their content, by name."""
        return {name: id for (each, name), id in self._ids.items() if each == kind}

    def _present(self, key: _Key) -> str:
        """Return the id of one that may have other content; "" if it is external, or is created now."""
        (kind, name), payload = key, self._payloads[key]
        stored = find(self._engine, kind, name)
        id = stored["ID"] if stored else ""
        if payload.spec is not None:
            if id:
                return id
            made: ObjectJson = self._engine.post(f"/{kind}s/create", spec_json(payload.spec))
            id = made["ID"]
            self._tell(f"{kind} {name}: created")
        elif not id:
            raise ComposeError(
                payload.node, f"{kind} {name!r} is declared as external, but could not be found"
            )
        self._ids[key] = id
        return ""

    def _versions(self, old: dict[_Key, str]) -> Sequence[_Version]:
        """Send the content of these, secrets first, and return the managers' answer for each."""
        specs = {key: spec_json(self._payloads[key].spec) for key in old}
        keep = [service.spec.name for service in self._stack.services]
        body = {
            "Secrets": [spec for (kind, _), spec in specs.items() if kind == "secret"],
            "Configs": [spec for (kind, _), spec in specs.items() if kind == "config"],
            "Keep": keep,
        }
        try:
            return list(self._engine.post("/shoal/versions", body))
        except EngineError as error:
            if error.status not in _ONE_BY_ONE:
                raise
        stored = [
            each for each in Present.of(self._engine, self._stack.namespace).services if name_of(each) in keep
        ]
        return [
            self._engine.post(f"/shoal/{key[0]}s/{id}/versions", specs[key], keep=_users(stored, key, id))
            for key, id in old.items()
        ]


def with_ids(spec: SpecJson, secrets: Mapping[str, str], configs: Mapping[str, str]) -> SpecJson:
    """Return the specification with the ids of the secrets and configs that it names."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    for secret in container.get("Secrets", ()):
        secret["SecretID"] = secrets[secret["SecretName"]]
    for config in container.get("Configs", ()):
        config["ConfigID"] = configs[config["ConfigName"]]
    return spec


def _users(services: Sequence[ServiceJson], key: _Key, id: str) -> str:
    """Return the names, with commas, of the stored services that use a secret or config."""
    kind, name = key

    def uses(container: ContainerJson) -> bool:
        secrets = [(each["SecretID"], each["SecretName"]) for each in container.get("Secrets") or ()]
        configs = [(each["ConfigID"], each["ConfigName"]) for each in container.get("Configs") or ()]
        return any(
            ref[0] == id or ref[1].startswith(name) for ref in (secrets if kind == "secret" else configs)
        )

    return ",".join(name_of(each) for each in services if uses(each["Spec"]["TaskTemplate"]["ContainerSpec"]))
