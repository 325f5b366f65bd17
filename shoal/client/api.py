"""`Client` is what automation and the commands use to manage a cluster.

What only some calls need is imported by them, so that scripts and lists start quickly.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from datetime import datetime
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, TypeVar
from weakref import WeakSet

from cluster.errors import Conflict, InvalidArgument, NotFound, ShoalError
from cluster.volumes import empty_volumes
from shoal.client.arguments import checked
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.endpoint import choose, connect, on_a_node, tls_is_asked_for
from shoal.client.engine.errors import NotAManager, StaleVersion, log_warning
from shoal.client.engine.requests import Engine, Json, json_lines, segment
from shoal.client.objects import (
    Event,
    ExecResult,
    LogLine,
    Plan,
    Problem,
    Release,
    Service,
    Stack,
    Task,
    Volume,
    problem_of,
)
from shoal.client.stacks.namespace import NAMESPACE, Namespace
from shoal.client.streams import Stream, log_lines, log_source

if TYPE_CHECKING:
    from shoal.client.stacks.releases import StackReleases

Filters = Mapping[str, str | Sequence[str]]
"""These are the filters of the Engine API, as in `{"label": "tier=web"}`."""
_UPDATE_ATTEMPTS = 50
_T = TypeVar("_T")


@checked
class Client:
    """A client connects as the `shoal` command does, at its first request. It serves one thread at a time.

    Args:
        host: as `--host`. By default SHOAL_HOST, DOCKER_HOST, Docker's context or the local socket.
        context: as `--context`.
        token: in place of SHOAL_TOKEN.
        tls_folder: has `ca.pem`, `cert.pem` and `key.pem`; TLS is then used, and verified.
        timeout: seconds to wait for each answer.
        on_warning: gets what the command would print as a warning. By default the logger `shoal.client` does.
        engine: a connection that is there already, in place of all these.
    """

    def __init__(
        self,
        host: str | None = None,
        *,
        context: str | None = None,
        token: str | None = None,
        tls_folder: str | Path | None = None,
        timeout: float = 60.0,
        on_warning: Callable[[str], None] = log_warning,
        engine: Engine | None = None,
    ) -> None:
        self.engine = engine or connect(
            choose(host, context, os.environ, node=on_a_node()),
            tls=tls_is_asked_for(),
            folder=Path(tls_folder) if tls_folder else None,
            ca=Path(tls_folder, "ca.pem") if tls_folder else None,
            token=token,
            timeout=timeout,
            on_warning=on_warning,
            prompts=False,
        )
        """Its `get`, `post` and `delete` reach every other route of the API."""
        self._streams: WeakSet[Stream[Any]] = WeakSet()
        self._serves_command = engine is not None

    @contextmanager
    def _advising(self, override: str = "pass allow_empty_volumes=True") -> Iterator[None]:
        """Have a refusal name the library's `override` after the command line's flag."""
        try:
            yield
        except ShoalError as error:
            if empty_volumes.FLAG in error.overrides and not self._serves_command:
                error.args = (f"{error}. With this library, {override}",)
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the client's streams and its ssh login."""
        for stream in list(self._streams):
            stream.close()
        self.engine.close()

    def services(self, filters: Filters | None = None) -> list[Service]:
        """Return the services, by name."""
        answer = self.engine.get("/services", filters=_lists(filters), status=True)
        return sorted(map(Service, _listed(answer)), key=lambda service: service.name)

    def service(self, name: str) -> Service:
        """Return the service of that name or id. Raises NotFound."""
        service = self._inspect(name)
        return next(iter(self.services({"id": service.id})), service)  # only lists count tasks

    def _inspect(self, name: str) -> Service:
        return Service(self.engine.get(f"/services/{segment(name, 'service')}"))

    def create_service(
        self,
        spec: Json,
        *,
        resolve_image: bool = True,
        registry_auth: bool = False,
        allow_empty_volumes: bool = False,
    ) -> str:
        """Create a service from the API's ServiceSpec, and return its id. Raises Conflict.

        The options are the command's: pin the image to its digest, give the nodes your login at its registry,
        and go on although a task would start on an empty volume in place of its data.
        """
        options = resolve_image, registry_auth, allow_empty_volumes
        return str(self._write("/services/create", deepcopy(spec), "", *options)["ID"])

    def update_service(
        self,
        service: str | Service,
        change: Callable[[Json], Json | None],
        *,
        resolve_image: bool = True,
        registry_auth: bool = False,
        allow_empty_volumes: bool = False,
    ) -> None:
        """Update a service. `change` edits its spec in place or returns another; see `create_service`.

        If somebody else has updated the service meanwhile, `change` is called again, so that nothing is lost.
        """
        before = self._inspect(service) if isinstance(service, str) else service
        options = resolve_image, registry_auth, allow_empty_volumes
        for _attempt in range(_UPDATE_ATTEMPTS):
            spec = deepcopy(before.json["Spec"])
            spec = spec if (returned := change(spec)) is None else returned
            path, version = f"/services/{before.id}/update", before.json["Version"]["Index"]
            try:
                self._write(path, spec, before.image, *options, version=version)
                return
            except StaleVersion:
                before = self._inspect(before.id)
        raise Conflict(f"service {before.name} was not updated, as others keep updating it")

    def _write(
        self, path: str, spec: Json, old_image: str, resolve: bool, login: bool, empty: bool, **query: object
    ) -> Json:
        try:
            image = ((spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}).get("Image", "")
        except AttributeError:
            raise InvalidArgument("a spec must be a dict, as the Engine API's ServiceSpec") from None
        auth = Credentials.usual().header(image) if login else ""
        if resolve and image not in ("", old_image):
            from shoal.client.pinning import pin_in_place

            pin_in_place(self.engine, spec["TaskTemplate"], auth)
        with self._advising():
            return write_service(self.engine, path, spec, auth, empty, query)

    def scale_service(
        self, service: str | Service, replicas: int, *, allow_empty_volumes: bool = False
    ) -> None:
        """Set a service's number of tasks, or a job's of completions."""
        self.update_service(
            service, lambda spec: scaled(spec, replicas), allow_empty_volumes=allow_empty_volumes
        )

    def remove_service(self, name: str) -> None:
        """Remove a service; its tasks stop afterwards. Raises NotFound."""
        self.engine.delete(f"/services/{segment(name, 'service')}")

    def wait_for_service(self, name: str, *, timeout: float = 600.0) -> Service:
        """Return the service when all its tasks have its spec and keep running, or a job's have completed.

        Raises RolloutFailed if the update is paused or rolled back, or a task is given up; else TimedOut.
        """
        service = self._inspect(name)
        self._wait([service], timeout)
        return self.service(service.id)

    def _wait(self, services: Sequence[Service], timeout: float) -> None:
        from shoal.client.observing import observe_all
        from shoal.client.waiting import converge

        ids = {service.name: service.id for service in services}
        converge(lambda: observe_all(self.engine, ids, proven=True), timeout)

    def stacks(self) -> list[Stack]:
        """Return the stacks, by name."""
        services = sorted(self.services({"label": NAMESPACE}), key=lambda service: service.stack)
        return [Stack(name, tuple(own)) for name, own in groupby(services, lambda service: service.stack)]

    def stack(self, name: str, filters: Filters | None = None) -> Stack:
        """Return a stack with those of its services that pass the filters. Raises NotFound if none does."""
        wanted = _lists(filters) or {}
        wanted["label"] = [*wanted.get("label", ()), *Namespace(name).filter["label"]]
        if not (services := self.services(wanted)):
            raise NotFound(f"nothing found in stack: {name}")
        return Stack(name, tuple(services))

    def stored_stack(self, name: str) -> Json:
        """Return what the cluster remembers of a stack, without the values of its variables."""
        stored: Json = self.engine.get(f"/shoal/stacks/{Namespace(name).name}")
        return stored

    def wait_for_stack(self, name: str, *, timeout: float = 600.0) -> Stack:
        """Wait as `wait_for_service` does, for all services that the stack has now."""
        self._wait(self.stack(name).services, timeout)
        return self.stack(name)

    def remove_stack(self, name: str, *, wait: bool = True) -> None:
        """Remove a stack's services, secrets, configs and networks; with `wait`, see its last task stop."""
        from shoal.client.stacks.removal import remove_stack

        remove_stack(self.engine, Namespace(name), lambda line: None, wait=wait)

    def plan_stack(
        self, name: str, wanted: Json, *, resolve_image: bool = True, registry_auth: bool = False
    ) -> Plan:
        """Return what `deploy_stack` would do."""
        return self._releases(name).plan(wanted, resolve_image, registry_auth)

    def deploy_stack(
        self, name: str, wanted: Json, *, resolve_image: bool = True, registry_auth: bool = False
    ) -> Release:
        """Start to deploy the API's WantedStack; the options are those of `create_service`.

        Returns at once, and the cluster carries it out. Raises Conflict during another deployment.
        """
        with self._advising('add "AllowEmptyVolumes": True to the wanted stack'):
            return self._releases(name).deploy(wanted, resolve_image, registry_auth)

    def plan_rollback(self, name: str, release: int | None = None) -> Plan:
        """Return what `roll_back_stack` would do."""
        return self._releases(name).plan_rollback(release)

    def roll_back_stack(
        self, name: str, release: int | None = None, *, allow_empty_volumes: bool = False
    ) -> Release:
        """Start to return a stack to a release, by default the last good one. Returns at once."""
        with self._advising():
            return self._releases(name).roll_back(release, allow_empty_volumes)

    def releases(self, name: str) -> list[Release]:
        """Return a stack's releases without their steps, the newest first."""
        return self._releases(name).listed()

    def release(self, name: str, number: int) -> Release:
        """Return a stack's release with its steps. Raises NotFound."""
        return self._releases(name).inspect(number)

    def follow_release(self, release: Release) -> Iterator[Release]:
        """Yield a release now and whenever it has changed; the last one has ended."""
        return self._releases(release.stack).follow(release)

    def wait_for_release(self, release: Release, *, timeout: float | None = None) -> Release:
        """Return a release when it is deployed, or its canary waits. Raises DeploymentFailed or TimedOut."""
        return self._releases(release.stack).wait(release, timeout)

    def cancel_release(self, release: Release) -> Release:
        """Ask for the end of a deployment, and return at once. Raises Conflict if it has ended."""
        return self._releases(release.stack).cancel(release)

    def _releases(self, name: str) -> "StackReleases":
        from shoal.client.stacks.releases import StackReleases

        return StackReleases(self.engine, Namespace(name).name)

    def tasks(self, filters: Filters | None = None) -> list[Task]:
        """Return the tasks, with those that have ended: `{"service": "web", "desired-state": "running"}`."""
        return list(map(Task, _listed(self.engine.get("/tasks", filters=_lists(filters)))))

    def logs(
        self, name: str, *, follow: bool = False, tail: int | None = None, since: datetime | None = None
    ) -> Stream[LogLine]:
        """Return the lines of a service's tasks or of one task; with `tail`, so many of each task's last."""
        path, _, terminal = log_source(self.engine, name)
        query = dict.fromkeys(("stdout", "stderr", "details", "timestamps"), True)
        wanted = {**query, "follow": follow, "tail": tail, "since": _unix_time(since)}
        return self._stream(f"{path}/logs", wanted, lambda response: log_lines(response, terminal))

    def events(
        self, filters: Filters | None = None, *, since: datetime | None = None, until: datetime | None = None
    ) -> Stream[Event]:
        """Return the events of the cluster and of the connected node, from this call on or `since`."""
        query = {"filters": _lists(filters), "since": _unix_time(since), "until": _unix_time(until)}
        return self._stream("/events", query, lambda answer: map(Event, json_lines(answer)))

    def _stream(
        self, path: str, query: Mapping[str, object], read: Callable[[Any], Iterable[_T]]
    ) -> Stream[_T]:
        stream = Stream(self.engine.stream("GET", path, query=query), read)
        self._streams.add(stream)
        return stream

    def exec(
        self,
        target: str,
        command: Sequence[str],
        *,
        stdin: bytes = b"",
        env: Mapping[str, str] | None = None,
        user: str = "",
        workdir: str = "",
        timeout: float = 600.0,
    ) -> ExecResult:
        """Run a command in SERVICE, SERVICE.SLOT or a task, on any node. An exit code is no error."""
        from shoal.client.execution import collect, exec_tunnel

        variables = [f"{name}={value}" for name, value in (env or {}).items()]
        with exec_tunnel(self.engine, target, command, variables, user, workdir) as tunnel:
            return ExecResult(tunnel.task, *collect(tunnel.main, stdin, timeout))

    def volumes(self) -> list[Volume]:
        """Return the replicated volumes."""
        return list(map(Volume, _listed(self.engine.get("/shoal/volumes"))))

    def remove_volume(self, name: str, *, force: bool = False) -> None:
        """Remove a volume with its copies; with `force`, also one that has set-aside data."""
        self.engine.delete(f"/volumes/{segment(name, 'volume')}", force=1 if force else None)

    def problems(self) -> list[Problem]:
        """Return what is wrong in the cluster, the most urgent first; on a worker, what is wrong there."""
        try:
            rows = self.engine.get("/shoal/problems")
        except NotAManager:
            rows = self.engine.get("/shoal/overview")["ProblemDetails"]
        return list(map(problem_of, _listed(rows)))


def write_service(
    engine: Engine, path: str, body: Json | None, auth: str, allow_empty: bool, query: Mapping[str, object]
) -> Json:
    """Post what changes a service, and pass the answer's warnings on. `auth` is X-Registry-Auth."""
    headers = write_headers(allow_empty, auth)
    answer: Json = engine.request("POST", path, query=query, body=body, headers=headers) or {}
    for warning in answer.get("Warnings") or ():
        engine.on_warning(f"warning: {warning}")
    return answer


def write_headers(allow_empty: bool, auth: str) -> dict[str, str]:
    """Return the headers of a request that writes a service."""
    guard = {empty_volumes.HEADER: empty_volumes.ALLOW if allow_empty else empty_volumes.REFUSE}
    return guard | ({"X-Registry-Auth": auth} if auth else {})


def scaled(spec: Json, replicas: int) -> Json:
    """Return the spec with another number of replicas, or of a job's completions. Raises InvalidArgument."""
    mode = {name: value for name, value in (spec.get("Mode") or {}).items() if value is not None}
    if type(replicas) is not int or replicas < 0:
        raise InvalidArgument(f"{replicas!r} is no number of replicas")
    if mode.keys() & {"Global", "GlobalJob"}:
        raise InvalidArgument(
            f"service {spec['Name']} is global: it runs one task on every node and can't be scaled"
        )
    if "ReplicatedJob" in mode:
        return spec | {"Mode": {"ReplicatedJob": mode["ReplicatedJob"] | {"TotalCompletions": replicas}}}
    return spec | {"Mode": {"Replicated": {"Replicas": replicas}}}


def _listed(answer: object) -> list[Any]:
    if not isinstance(answer, list):
        raise ShoalError("the engine's answer can't be understood: it is no list")
    return answer


def _lists(filters: Filters | None) -> dict[str, list[str]] | None:
    return {key: [v] if isinstance(v, str) else list(v) for key, v in filters.items()} if filters else None


def _unix_time(moment: datetime | None) -> str | None:
    return f"{moment.timestamp():.6f}" if moment else None
