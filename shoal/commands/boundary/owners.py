"""Find the environments that own a cluster's stacks, services, volumes and other objects."""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from typing import Any, NamedTuple

from cluster.api.stacks.identity import environment_conflict
from cluster.errors import NotFound
from cluster.extensions.storage.data import SHARED
from cluster.values.stack_label import STACK
from shoal.client.engine.errors import Denied, NotAManager, OlderEngine
from shoal.client.engine.requests import Engine, Json
from shoal.client.stacks.stored import environments
from shoal.compose.project.environments import PRODUCTION, Environment, Environments


class Owned(NamedTuple):
    """An object, as messages name it, belongs to this stack of this environment."""

    subject: str
    stack: str
    environment: str


class Owners:
    """Each method returns the owners of an object; none if it is missing, or is in no environment.

    With `deploying`, the environment's stack counts as its own whatever its record says: `shoal deploy`
    checks that record itself, and may be told to take the stack over.
    """

    def __init__(self, engine: Engine, own: Environment, project: Environments, *, deploying: bool) -> None:
        self.engine, self._own, self._project, self._deploying = engine, own, project, deploying

    def read(self, path: str, **query: object) -> Any:
        """Return an answer, or None if there is nothing that this user could see at this node."""
        with suppress(NotFound, Denied, NotAManager, OlderEngine):
            return self.engine.get(path, **query)
        return None

    @cached_property
    def _recorded(self) -> dict[str, str]:
        with suppress(NotFound, Denied, NotAManager, OlderEngine):
            return environments(self.engine)
        return {}

    @cached_property
    def _services(self) -> list[Json]:
        return self.read("/services") or []

    def _environment(self, stack: str) -> str:
        recorded = self._recorded.get(stack)
        if stack == self._own.stack:
            if (
                self._deploying
                or recorded is None
                or not environment_conflict(self._own.project, self._own.name, stack, recorded)
            ):
                return self._own.name
            return recorded or PRODUCTION[0]
        if name := recorded or self._project.of_stack(stack):
            return name
        has_siblings = any(other == f"{stack}-{name}" for other, name in self._recorded.items())
        return PRODUCTION[0] if has_siblings else ""

    def stack(self, name: str, subject: str = "") -> list[Owned]:
        """Return the owner of a stack, which need not exist."""
        environment = name and self._environment(name)
        return [Owned(subject or f"stack {name}", name, environment)] if environment else []

    def _by_name(self, kind: str, name: str) -> list[Owned]:
        """Judge an object without a label by the longest stack name with which its name begins.

        A name such as `shop_data_staging` is staging's, although it begins as production's do.
        """
        if re.fullmatch(
            rf"{re.escape(self._own.project)}_(.*[-_.])?{re.escape(self._own.name)}([-_.].*)?", name
        ):
            return self.stack(self._own.stack, f"{kind} {name}")
        prefix = name
        while prefix := prefix.rpartition("_")[0]:
            if owners := self.stack(prefix, f"{kind} {name}"):
                return owners
        return []

    def spec(self, kind: str, spec: Json) -> list[Owned]:
        """Return the owner of an object with this name and these labels."""
        name, stack = spec.get("Name", ""), _stack_of(spec)
        return self.stack(stack, f"{kind} {name}") if stack else self._by_name(kind, name)

    def stored(self, kind: str, reference: str) -> list[Owned]:
        """Return the owner of a service or network, by its name, its id or the beginning of its id."""
        stored = self.read(f"/{kind}s/{reference}")
        return self.spec(kind, stored.get("Spec", stored)) if stored else []

    def container(self, reference: str) -> list[Owned]:
        """Return the owner of a container of this node."""
        stored = self.read(f"/containers/{reference}/json")
        return self.stack(_stack_of(stored["Config"]), f"container {reference}") if stored else []

    def task(self, target: str) -> list[Owned]:
        """Return the owner of a service, a slot such as `web.2`, or a task."""
        before, _, last = target.rpartition(".")
        for name in (target, before):
            for service in self._services:
                if name.lower() in (service["ID"], service["Spec"]["Name"].lower()):
                    return self.spec("service", service["Spec"])
        task = last and self.read(f"/tasks/{last}")
        return self.stored("service", task["ServiceID"]) if task and task.get("ServiceID") else []

    def payload(self, kind: str, reference: str) -> list[Owned]:
        """Return the owners of a secret or config and of its services, which a new version restarts."""
        if not (stored := self.read(f"/{kind}s/{reference}")):
            return []
        key, subject = kind.title(), f"{kind} {stored['Spec']['Name']}"
        users = (
            service
            for service in self._services
            for each in _container(service["Spec"]).get(f"{key}s") or ()
            if each.get(f"{key}ID") == stored["ID"] or each.get(f"{key}Name") == stored["Spec"]["Name"]
        )
        return self.spec(kind, stored["Spec"]) + self._of_services(users, subject)

    def _of_services(self, services: Iterable[Json], subject: str) -> list[Owned]:
        return [owner for each in services for owner in self.stack(_stack_of(each["Spec"]), subject)]

    def local_volumes(self, name: str | None = None) -> list[Json]:
        """Return the local volumes and claimed folders of all nodes, or those of one name."""
        return list((self.read("/shoal/local-volumes", name=name) or {}).get("Volumes", ()))

    def volume(self, reference: str, *, readers: bool = True) -> list[Owned]:
        """Return the owners of a volume or folder: the stack that made it, and the stacks that mount it.

        Without `readers`, only writable mounts count.
        """
        stored = ("/" not in reference and self.read(f"/volumes/{reference}")) or {}
        name = stored.get("Name", reference)
        replicated = ("/" not in name and self.read(f"/shoal/volumes/{name}")) or {}
        entries, subject = [stored, replicated, *self.local_volumes(name)], f"volume {name}"
        stacks = {each.get("Stack") or _stack_of(each) for each in entries} - {""}
        owners = [owner for stack in sorted(stacks) for owner in self.stack(stack, subject)]
        listed = {service for each in entries for service in each.get("Services", ())}
        users = (
            each
            for each in self._services
            if (readers and each["Spec"]["Name"] in listed)
            or any(m["Source"] == name and (readers or not m.get("ReadOnly")) for m in _mounts(each["Spec"]))
        )
        return (owners if stacks else self._by_name("volume", name)) + self._of_services(users, subject)

    def wanted_service(self, spec: Json) -> list[Owned]:
        """Return the owners of a service as it is wanted, and of the volumes that it would begin to write.

        A volume that the service, or one that mounts it already, declares as shared is left out.
        """
        written = (each for each in _mounts(spec) if each.get("Type") != "bind" and not each.get("ReadOnly"))
        return self.spec("service", spec) + [owner for each in written for owner in self._written(spec, each)]

    def _written(self, spec: Json, mount: Json) -> list[Owned]:
        source = mount["Source"]
        if source.startswith(f"{self._own.stack}_") or _is_shared(spec, mount):
            return []
        if "{{" in source:
            return self._by_name("volume", source)
        specs = (each["Spec"] for each in self._services)
        uses = [(user, each) for user in specs for each in _mounts(user) if each["Source"] == source]
        if any(
            _is_shared(user, each) or (_is_same_writer(user, spec) and not each.get("ReadOnly"))
            for user, each in uses
        ):
            return []
        return self.volume(source, readers=False)

    def stack_with_volumes(self, name: str) -> list[Owned]:
        """Return the owners of a stack and of the volumes that its services mount."""
        specs = (each["Spec"] for each in self._services if _stack_of(each["Spec"]) == name)
        sources = {
            mount["Source"] for spec in specs for mount in _mounts(spec) if mount.get("Type") != "bind"
        }
        return self.stack(name) + [owner for source in sorted(sources) for owner in self.volume(source)]

    def everything(self) -> list[Owned]:
        """Return the owners of all stacks and their data. Raises ShoalError if no manager can tell."""
        if (self.read("/info") or {}).get("Swarm", {}).get("LocalNodeState") == "inactive":
            return []
        stacks = {_stack_of(each["Spec"]) for each in self.engine.get("/services")}
        stacks |= {*self._recorded, *(each["Stack"] for each in self.local_volumes())}
        return [owner for stack in sorted(stacks) for owner in self.stack(stack)]


def _stack_of(spec: Json) -> str:
    return str((spec.get("Labels") or {}).get(STACK, ""))


def _container(spec: Json) -> Json:
    return spec.get("TaskTemplate", {}).get("ContainerSpec") or {}


def _mounts(spec: Json) -> Iterator[Json]:
    return (each for each in _container(spec).get("Mounts") or () if each.get("Source"))


def _is_same_writer(one: Json, other: Json) -> bool:
    return (_stack_of(one) or one.get("Name")) == (_stack_of(other) or other.get("Name"))


def _is_shared(spec: Json, mount: Json) -> bool:
    names = SHARED.get(spec.get("Labels") or {}) or frozenset()
    return not names.isdisjoint((mount["Source"], mount.get("Target", "").rstrip("/")))
