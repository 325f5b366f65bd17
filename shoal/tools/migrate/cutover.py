"""Cuts services over between two running clusters: it starts them in one, then stops them in the other."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from cluster.errors import ShoalError
from cluster.states import TaskState
from shoal.cli.output import print_line
from shoal.client.engine.requests import Engine, Json
from shoal.client.observing import observe
from shoal.client.waiting import STABLE_SECONDS
from shoal.tools.migrate.pausing import is_job, is_paused, paused, resumed

_POLL_SECONDS = 0.5
_STOP_SECONDS = 60.0
"""How long the next service waits for the last one's tasks to end."""


class NotWell(ShoalError):
    """A service does not run properly in the target cluster. The source cluster still runs it."""

    status = 409


@dataclass
class Move:
    """A move cuts services over from one cluster to the other. A rollback exchanges the two.

    Args:
        create: makes a service that the new cluster does not have; its id.
        timeout: seconds for each service to get well.
        overlap: seconds for which both run the services, so that what stands before them finds the new ones.
    """

    old: Engine
    new: Engine
    create: Callable[[str], str]
    timeout: float = 300.0
    overlap: float = 10.0
    tell: Callable[[str], None] = print_line
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep

    def group(self, names: Sequence[str]) -> None:
        """Cut these services over together.

        Raises:
            NotWell: one does not run in the new cluster; none was stopped in the old one.
        """
        ids = {name: self._start(name) for name in names}
        self.sleep(self.overlap)
        for name, id in ids.items():
            self._await(name, id)
        for name in reversed(names):
            self.stop(name)

    def _start(self, name: str) -> str:
        here, there = service(self.new, name), service(self.old, name)
        if here is None:
            id = self.create(name)
        else:
            id = str(here["ID"])
            spec = _as_many(resumed(here["Spec"]), there["Spec"] if there else None)
            if spec != here["Spec"]:
                _update(self.new, here, spec)
        self.tell(f"{name}: starts")
        self._await(name, id)
        self.tell(f"{name}: runs")
        return id

    def _await(self, name: str, id: str) -> None:
        """Until all tasks run, health checks included. Raises NotWell."""
        deadline = self.clock() + self.timeout
        well_since: float | None = None
        while True:
            try:
                state = observe(self.new, id)
                if state.job:  # its end may be days away
                    return
                well = state.running >= state.wanted and not state.updating
                well_since = (well_since or self.clock()) if well else None
                if well_since is not None and self.clock() - well_since >= STABLE_SECONDS:
                    return
                errors = sorted({slot.error for slot in state.slots if slot.error})
                why = f"{state.running} of {state.wanted} tasks run"
                why += f"; {errors[0]}" if errors else ""
            except ShoalError as error:
                if error.status < 500:
                    raise
                why = str(error)  # as at a change of leader
            if self.clock() > deadline:
                raise NotWell(f"{name} does not get well: {why}")
            self.sleep(_POLL_SECONDS)

    def stop(self, name: str) -> None:
        """Pause the service in the old cluster, and wait for its tasks to end. Jobs end by themselves."""
        current = service(self.old, name)
        if current is None or is_job(current["Spec"]) or is_paused(current["Spec"]):
            return
        _update(self.old, current, paused(current["Spec"]))
        deadline = self.clock() + _STOP_SECONDS
        while _alive(self.old, str(current["ID"])) and self.clock() < deadline:
            self.sleep(_POLL_SECONDS)
        self.tell(f"{name}: stopped where it ran before")


def service(engine: Engine, name: str) -> Json | None:
    """Return the service with exactly this name, or None."""
    for entry in engine.get("/services", filters={"name": [name]}):
        if entry["Spec"]["Name"] == name:
            return dict(entry)
    return None


def moved(old: Iterable[Json], new: Iterable[Json]) -> set[str]:
    """Return the names of the services that were cut over: paused in the source, and not in the target."""
    here = {entry["Spec"]["Name"] for entry in new if not is_paused(entry["Spec"])}
    return {entry["Spec"]["Name"] for entry in old if is_paused(entry["Spec"])} & here


def _alive(engine: Engine, id: str) -> bool:
    """Whether a task of the service may still run."""
    ended = {state.word for state in TaskState if state.terminal}
    return any(
        task["Status"]["State"] not in ended for task in engine.get("/tasks", filters={"service": [id]})
    )


def _as_many(spec: Json, other: Json | None) -> Json:
    """At least as many replicas as the service that it takes over from."""
    mine, theirs = _replicas(spec), _replicas(resumed(other)) if other else None
    if mine is None or theirs is None or mine >= theirs:
        return spec
    return {**spec, "Mode": {"Replicated": {"Replicas": theirs}}}


def _replicas(spec: Mapping[str, Json]) -> int | None:
    replicated = (spec.get("Mode") or {}).get("Replicated")
    return None if replicated is None else int(replicated.get("Replicas", 1))


def _update(engine: Engine, current: Json, spec: Json) -> None:
    engine.post(f"/services/{current['ID']}/update", spec, version=current["Version"]["Index"])
