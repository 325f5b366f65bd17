"""Something was deleted only if the client can read the source that it came from. Otherwise it is missing.

What a missing file has given a service is kept. A missing variable or override file stops the deployment if
that would change the service: its value is mixed with the file's text, and can't be taken out again.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import takewhile

from msgspec.structs import replace

from cluster.api.deployments import Refusal, StepReport
from cluster.api.stacks.inputs import InputReport, InputVerdict
from cluster.inputs import specs
from cluster.inputs.findings import Finding, Outcome, refusals_of, verdict_of
from cluster.inputs.history import Running, stored_form
from cluster.objects.stacks.inputs import (
    CLUSTER,
    ENVIRONMENT,
    EVERYTHING,
    GIT,
    SHELL,
    Feeds,
    Input,
    InputKind,
)
from cluster.spec import ServiceSpec

_SOURCES = 4
"""So many checkouts are remembered as having had the same thing."""
_PLAN_FIELDS = {
    "build": "image",
    "env_file": "environment",
    "restart": "deploy.restart_policy",
    "scale": "deploy.replicas",
    "tmpfs": "volumes",
    **dict.fromkeys(("cpus", "mem_limit", "mem_reservation", "pids_limit"), "deploy.resources"),
}
"""A plan lists these keys of a service under another field."""

_Steps = Mapping[str, StepReport]
"""A plan's steps by `KIND:NAME`."""


class Judgement:
    """A deployment's inputs are judged in two passes: `keep` before it is planned, and `conclude` after.

    `running` has the stack's services by name. `has_object` tells if it has `secret:NAME` or `config:NAME`.
    """

    def __init__(
        self, report: InputReport, running: Mapping[str, Running], has_object: Callable[[str], bool]
    ) -> None:
        self._report, self._running, self._has_object = report, running, has_object
        self._findings: list[Finding] = []
        self._wanted: dict[str, ServiceSpec] = {}
        self._kept_objects: set[str] = set()
        self.records: dict[str, list[Input]] = {}
        """The services have these inputs once they are deployed, the kept ones included."""
        self._variable_sources: dict[str, set[str]] = {}
        for had in (each for service in running.values() for each in service.inputs or ()):
            if had.kind is InputKind.VARIABLE:
                self._variable_sources.setdefault(had.name, set()).update(*had.feeds.values())

    def keep(self, spec: ServiceSpec) -> ServiceSpec:
        """Return a wanted spec with what its missing files have given the running service."""
        self.records[spec.name] = []
        for given in self._inputs(spec.name):
            if given.kind is InputKind.ENV_FILE:
                spec = self._keep_variables(spec, given)
            elif given.kind is InputKind.BIND:
                spec = self._keep_bound_files(spec, given)
            elif given.kind is InputKind.CONTENT:
                spec = self._keep_content(spec, given)
        self._wanted[spec.name] = spec
        return spec

    def conclude(self, steps: Iterable[StepReport]) -> tuple[InputVerdict, list[Refusal]]:
        """Judge the inputs that can't be kept by what the plan changes, and return the whole verdict."""
        by_object = {f"{step.kind}:{step.name}": step for step in steps}
        for service in self._wanted:
            for given in self._inputs(service):
                if given.kind is InputKind.VARIABLE:
                    self._check_variable(service, given, by_object)
                elif given.kind is InputKind.COMPOSE_FILES:
                    self._check_overrides(service, given, by_object)
        return verdict_of(self._findings, self._kept_objects), refusals_of(
            self._findings, self._report.env_set
        )

    def _inputs(self, service: str) -> list[Input]:
        return [*self._report.services.get(service, ()), *self._report.shared]

    def _recorded(self, service: str, given: Input) -> Input | None:
        return self._running[service].recorded(given) if service in self._running else None

    def _recorded_feeds(self, service: str, given: Input) -> Feeds:
        return had.feeds if (had := self._recorded(service, given)) else {}

    def _find(self, outcome: Outcome, given: Input, service: str, keys: Iterable[str] = ()) -> None:
        self._findings.append(Finding(outcome, given, service, list(keys)))

    def _record(self, service: str, given: Input, kept: Iterable[str] = ()) -> None:
        """Record an input with its sources here, and with those elsewhere that may still have the same."""
        earlier = self._recorded_feeds(service, given)
        feeds = {key: earlier.get(key, ()) for key in kept}
        for key, sources in given.feeds.items():
            known = earlier.get(key, ())
            still = [each for each in known if each in sources or (sources and each not in given.readable)]
            feeds.setdefault(key, tuple(dict.fromkeys([*still, *sources]))[-_SOURCES:])
        is_unset = given.kind is InputKind.VARIABLE and not any(feeds.values())
        self.records[service].append(stored_form(replace(given, feeds=feeds, missing=is_unset)))

    # --- files, which are kept ----------------------------------------------------------------------------

    def _kept(self, service: str, given: Input, absent: Iterable[str]) -> list[str]:
        """Return which of the keys that run, and that the input no longer gives, are kept."""
        sources = self._recorded_feeds(service, given)
        lacking = [key for key in absent if _is_lacking(given, key, sources.get(key, ()))]
        if lacking and given.optional and given.name in self._report.dropped:
            self._find(Outcome.DROPPED, given, service, lacking)
            lacking = []
        elif lacking:
            self._find(Outcome.KEPT, given, service, lacking)
        elif not given.optional and (sources or self._recorded(service, given) is None):
            self._find(Outcome.NEEDED, given, service)
        self._record(service, given, lacking)
        return lacking

    def _keep_variables(self, spec: ServiceSpec, given: Input) -> ServiceSpec:
        running = self._running.get(spec.name)
        if running is None:
            self._check_new_reader(spec.name, given)
            return spec
        recorded, present = self._recorded_feeds(spec.name, given), specs.environment_of(running.spec)
        absent = present.keys() - specs.environment_of(spec).keys()
        came_from_file = any(CLUSTER not in sources for sources in recorded.values())
        if running.inputs is None:
            # Any missing env file may have given them, so the first to keep them does not hide the others.
            absent.update(*(each.keys for each in self._kept_env_files(spec.name) if given.missing))
        elif running.exact or not came_from_file:
            absent &= recorded.keys()
        # A value that an earlier env file gives now may be one that this file has overruled.
        for earlier in takewhile(lambda each: each is not given, self._inputs(spec.name)):
            if earlier.kind is InputKind.ENV_FILE:
                absent |= earlier.feeds.keys() & recorded.keys() & present.keys()
        return specs.with_variables(spec, running.spec, self._kept(spec.name, given, sorted(absent)))

    def _kept_env_files(self, service: str) -> list[Finding]:
        wanted = (service, Outcome.KEPT, InputKind.ENV_FILE)
        return [each for each in self._findings if (each.service, each.outcome, each.input.kind) == wanted]

    def _check_new_reader(self, service: str, given: Input) -> None:
        """Stop a new service that would get less from an env file than the running services have."""
        lacking = {
            key
            for other in self._running
            for key, sources in self._recorded_feeds(other, given).items()
            if key not in given.feeds and given.missing and _is_lacking(given, key, sources)
        }
        if not given.optional:
            self._find(Outcome.NEEDED, given, service)
        elif lacking:
            self._stop(given, service, lacking)
        self._record(service, given)

    def _keep_bound_files(self, spec: ServiceSpec, given: Input) -> ServiceSpec:
        running = self._running[spec.name].spec if spec.name in self._running else spec
        files = specs.bound_files(running, given.name, given.target)
        inner = [each.target for each in spec.task_template.mounts if each.type != "tmpfs"]
        covered = tuple(f"{each}/" for each in inner if each.startswith(f"{given.target}/"))
        absent = sorted(files.keys() - specs.files_of(spec).keys())
        visible = [path for path in absent if not f"{path}/".startswith(covered)]
        kept = {path: files[path] for path in self._kept(spec.name, given, visible)}
        if not kept:
            return spec
        old, new = specs.mount_at(running, given.target), specs.mount_at(spec, given.target)
        if (old and old.type) != (new and new.type):  # as after a change of `:ro`: the files' modes differ
            self._findings[-1] = self._findings[-1]._replace(outcome=Outcome.STOPS)
            return spec
        self._kept_objects.update(specs.object_of(each).partition(":")[2] for each in kept.values())
        binds = [each.target for each in self._inputs(spec.name) if each.kind is InputKind.BIND]
        return specs.with_bound_files(spec, running, kept, given.target, binds)

    def _keep_content(self, spec: ServiceSpec, given: Input) -> ServiceSpec:
        self._record(spec.name, given, self._recorded_feeds(spec.name, given) if given.missing else ())
        if not given.missing:
            return spec
        own = [self._running[spec.name]] if spec.name in self._running else []
        names = {had.name for each in own for had in each.inputs or () if had.target == given.target}
        is_another_file = bool(names) and given.name not in names
        if is_another_file or not self._has_object(given.target):
            self._find(Outcome.NEEDED, given, spec.name)
            return spec
        self._find(Outcome.KEPT, given, spec.name)
        models = (each.spec for each in (*own, *self._running.values()))
        return specs.with_file_modes(spec, models, given.target, given.feeds)

    # --- variables and override files, which stop a deployment --------------------------------------------

    def _stop(self, given: Input, service: str, keys: Iterable[str]) -> None:
        any_variable = self._report.allow_unset and given.kind is InputKind.VARIABLE
        allowed = any_variable or given.name in self._report.dropped
        self._find(Outcome.DROPPED if allowed else Outcome.STOPS, given, service, keys)

    def _check_variable(self, service: str, given: Input, steps: _Steps) -> None:
        had = self._recorded(service, given)
        is_exact = service in self._running and self._running[service].exact
        sources = self._variable_sources.get(given.name, set())
        if sources or not (given.missing and given.optional):  # a default that always applied is no input
            self._record(service, given)
        if not given.missing or (is_exact and had and had.missing and given.feeds.keys() <= had.feeds.keys()):
            return
        was_deleted = not sources.isdisjoint(given.readable)
        if given.optional and (was_deleted or (is_exact and not sources)):
            return
        # As after `TAG=v2 shoal deploy`. Without a record, the default itself may have been edited.
        may_be_one_off = sources <= {f"{SHELL}@{self._report.checkout}"}
        for key in given.feeds:
            if not self._changes(service, key, steps, also_new=bool(sources) and not was_deleted):
                continue
            if not sources and (key == EVERYTHING or key.startswith(("build", "image"))):
                continue  # any edit changes these, so the change says nothing about the variable
            is_hidden = key.startswith((ENVIRONMENT, "env_file", "secret:", "config:", "build", EVERYTHING))
            if given.optional and may_be_one_off and not is_hidden:
                self._find(Outcome.DEFAULTED, given, service, [key])
            else:
                self._stop(given, service, [key])

    def _check_overrides(self, service: str, given: Input, steps: _Steps) -> None:
        for name, sources in self._recorded_feeds(service, given).items():
            is_lacking = name not in given.feeds and _is_lacking(given, name, sources)
            if is_lacking and self._changes(service, EVERYTHING, steps, also_new=True):
                self._stop(replace(given, name=name), service, [EVERYTHING])
        if given.feeds:
            self._record(service, given)

    def _changes(self, service: str, key: str, steps: _Steps, *, also_new: bool) -> bool:
        """Return whether the plan changes what a key has; with `also_new`, or sets it for the first time."""
        if key.startswith(("secret:", "config:")):
            action = steps[key].action if key in steps else "keep"
            return action == "update" or (also_new and action == "create")
        if service not in self._running:
            return also_new
        if key.startswith(ENVIRONMENT):
            name = key.removeprefix(ENVIRONMENT)
            old = specs.environment_of(self._running[service].spec).get(name)
            return also_new if old is None else old != specs.environment_of(self._wanted[service]).get(name)
        step = steps.get(f"service:{service}")
        field = _PLAN_FIELDS.get(key.partition(".")[0], key)
        for change in step.changes if step else ():
            entry = f"{change.field}.{change.key}." if change.key else f"{change.field}."
            overlaps = key == EVERYTHING or entry.startswith(f"{field}.") or field.startswith(entry)
            if overlaps and (also_new or change.how != "added"):
                return True
        return False


def _is_lacking(given: Input, key: str, sources: Sequence[str]) -> bool:
    """Return whether a key that an input no longer gives is only missing here, and was not deleted."""
    readable = set(given.readable) - ({GIT} if key in given.unavailable else set())
    if given.kind is InputKind.BIND and not given.optional:  # the Compose file names this very file
        return True
    if not sources:  # no client has reported where it came from
        return given.missing or key in given.unavailable
    return readable.isdisjoint(sources)
