"""Decides what a deployment does about each file or variable that is missing on the client.

Such an input supplies *keys*: fields, environment variables or files of a service. A key that is no longer
supplied counts as deleted only if the client can read a place that the key came from, such as Git. Otherwise
the key is just missing on this client, and these rules apply:

1. The keys of a missing file keep their deployed values. A removed service's last spec can supply them too.
2. A key without a deployed value stops the deployment, unless the service already runs without the key, as
   after a rollback.
3. A missing variable or override file stops the deployment if the service would change. Such values are mixed
   with the Compose file's own text, so they cannot be kept separately.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import takewhile

from msgspec.structs import replace

from cluster.api.deployments import Refusal, StepReport
from cluster.api.stacks.inputs import InputReport, InputVerdict
from cluster.inputs import dropping, specs
from cluster.inputs.findings import Finding, Outcome, refusals_of, verdict_of
from cluster.inputs.gaps import texts_of
from cluster.inputs.history import History, is_untracked, stored_form
from cluster.inputs.stale import Returning
from cluster.objects.stacks.inputs import (
    CLUSTER,
    ENVIRONMENT,
    EVERYTHING,
    GIT,
    SHELL,
    STACK_SETTING,
    Input,
    InputKind,
)
from cluster.spec import ServiceSpec

_SOURCES = 4
"""The maximum number of sources that are recorded for one key."""
_DELETED = 100
"""The maximum number of deleted keys that are recorded for one input."""
_NEVER_DEFAULTED = (
    ENVIRONMENT,
    "env_file",
    "secret:",
    "config:",
    "build",
    "volumes",
    STACK_SETTING,
    EVERYTHING,
)
"""Keys for which an unset variable must not fall back to its default without the user's consent.

Either the plan does not show their values, or data depends on them.
"""
_PLAN_FIELDS = {
    "build": "image",
    "env_file": "environment",
    "restart": "deploy.restart_policy",
    "scale": "deploy.replicas",
    "tmpfs": "volumes",
    **dict.fromkeys(("cpus", "mem_limit", "mem_reservation", "pids_limit"), "deploy.resources"),
}
"""For Compose keys that a plan shows under another name, the name of the field in the plan."""

_Steps = Mapping[str, StepReport]
"""A plan's steps by `KIND:NAME`."""


class Judgement:
    """Compares the files and variables that a deployment uses with those of the stack's earlier deployments.

    Call `keep` for each service before the deployment is planned, and `conclude` with the plan. `has_object`
    tells whether the stack has the object `secret:NAME` or `config:NAME`.
    """

    def __init__(self, report: InputReport, history: History, has_object: Callable[[str], bool]) -> None:
        self._report, self._history, self._has_object = report, history, has_object
        self._running, self._last = history.running, history.last_specs
        self._findings: list[Finding] = []
        self._wanted: dict[str, ServiceSpec] = {}
        self._kept_objects: set[str] = set()
        self.records: dict[str, list[Input]] = {}
        """The inputs to record for each service once it is deployed, including the keys that were kept."""

    def keep(self, spec: ServiceSpec) -> ServiceSpec:
        """Return `spec`, with the values of files that the client lacks copied from the deployed spec.

        This covers env files, bind-mounted files, and the files behind secrets and configs.
        """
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
        """Check the inputs against the plan's `steps`, and return (notes and warnings, refusals).

        Variables, override files and build files are checked only here, because `keep` cannot copy their
        deployed values. A missing one matters if the plan changes a field that depends on it.
        """
        by_object = {f"{step.kind}:{step.name}": step for step in steps}
        for service in self._wanted:
            for given in self._inputs(service):
                if given.kind is InputKind.VARIABLE:
                    self._check_variable(service, given, by_object)
                elif given.kind is InputKind.CONTENT:
                    self._check_age(service, given, by_object)
                elif given.kind in (InputKind.COMPOSE_FILES, InputKind.BUILD):
                    self._check_files_read(service, given, by_object)
        verdict = verdict_of(self._findings, self._kept_objects, self._unmatched_drops())
        return verdict, refusals_of(self._findings, self._report.env_set)

    def check_stale(self, returning: Returning) -> None:
        """Add a warning for each untracked file that brings back an earlier release's content.

        Call this before `conclude`.
        """
        for service, spec in self._wanted.items():
            for given in self._inputs(service):
                if keys := returning.fed_by(given, spec):
                    self._add_finding(Outcome.RETURNS, given, service, keys)

    def _unmatched_drops(self) -> list[str]:
        """Return the arguments of `--drop-input` that match no present or recorded input of the stack."""
        if not self._report.dropped:
            return []
        known = [given for service in self._wanted for given in self._inputs(service)]
        known += [had for record in self._history.records.values() for had in record.inputs]
        known += [replace(each.input, feeds=dict.fromkeys(each.keys, ())) for each in self._findings]
        arguments = self._report.dropped
        return [each for each in arguments if not any(dropping.matches(each, given) for given in known)]

    def _inputs(self, service: str) -> list[Input]:
        return [*self._report.services.get(service, ()), *self._report.shared]

    def _recorded(self, service: str, given: Input) -> Input:
        """Return the history's record of a file or folder input. A new input gets a record without keys."""
        return self._history.of_file(service, given, self._inputs(service)) or replace(given, feeds={})

    def _add_finding(self, outcome: Outcome, given: Input, service: str, keys: Iterable[str] = ()) -> None:
        self._findings.append(Finding(outcome, given, service, list(keys)))

    def _record(self, service: str, given: Input, had: Input | None, absent: Iterable[str] = ()) -> None:
        """Add the input `given` to `records`, with the sources of each of its keys.

        A source is where a value came from, such as Git or one checkout's untracked file. `had` is the
        input's earlier record, and its sources that this client cannot read are carried over. `absent` are
        keys that `given` no longer supplies. They are recorded too, with their earlier sources.
        """
        earlier = had.feeds if had else {}
        feeds = {key: earlier.get(key, ()) for key in absent}
        for key, sources in given.feeds.items():
            # A key that comes back is new again: the checkout that once deleted it now only lacks it.
            known = () if had and key in had.deleted else earlier.get(key, ())
            still = [each for each in known if each in sources or (sources and each not in given.readable)]
            feeds.setdefault(key, tuple(dict.fromkeys([*still, *sources]))[-_SOURCES:])
        is_unset = given.kind is InputKind.VARIABLE and not any(feeds.values())
        self.records[service].append(stored_form(replace(given, feeds=feeds, missing=is_unset)))

    # --- files, which are kept ----------------------------------------------------------------------------

    def _keys_to_keep(
        self, service: str, given: Input, had: Input, absent: Collection[str], keepable: Collection[str]
    ) -> list[str]:
        """Return the `absent` keys whose deployed values must be copied into the new spec.

        A key is a variable of an env file, or a file of a bind mount. `absent` are the keys that the input
        `given` no longer supplies, and `keepable` are the keys that have a deployed value. Keys that were
        deleted on purpose are not returned. `had` is the input's earlier record.

        As a side effect, add the findings about the input, and add its new record to `records`.
        """
        lacking = [key for key in sorted(absent) if _is_lacking(given, key, had.feeds.get(key, ()))]
        kept = [key for key in lacking if key in keepable]
        lost = [key for key in lacking if key not in keepable and key not in had.deleted]
        lost = without_bytecode(given, lost)
        if not (given.optional or kept) and (had.feeds or self._history.own(service, given) is None):
            self._add_finding(Outcome.NEEDED, given, service)
        elif lost and self._runs_without(service, given, lost):
            self._add_finding(Outcome.UNDONE, given, service, lost)
        else:
            self._refuse_unless_allowed(given, service, lost)
        dropped = {key for key in kept if dropping.removes(self._report.dropped, given, key)}
        if dropped and given.optional:
            self._add_finding(Outcome.DROPPED, given, service, dropped)
            kept = [key for key in kept if key not in dropped]
        if noted := without_bytecode(given, kept):
            self._add_finding(Outcome.KEPT, given, service, noted)
        gone = (had.feeds.keys() & absent).difference(kept, given.feeds)
        deleted = [key for key in dict.fromkeys([*had.deleted, *sorted(gone)]) if key in gone][-_DELETED:]
        self._record(service, replace(given, deleted=tuple(deleted)), had, [*kept, *deleted])
        return kept

    def _runs_without(self, service: str, given: Input, keys: Collection[str]) -> bool:
        """Return whether a service already lacks all files in `keys`, although it still uses their input.

        `keys` are container paths that the input `given` once supplied. A service lacks them after a
        rollback to a release that did not have those files.
        """
        own = self._history.own(service, given)
        if service not in self._last or own is None or own.unused:
            return False
        return specs.files_of(self._last[service]).keys().isdisjoint(keys)

    def _keep_variables(self, spec: ServiceSpec, given: Input) -> ServiceSpec:
        had, running = self._recorded(spec.name, given), self._last.get(spec.name, ServiceSpec())
        earlier_inputs = list(takewhile(lambda each: each is not given, self._inputs(spec.name)))
        spec, given = self._without_placeholders(spec, given, had)
        present, wanted = specs.environment_of(running).keys(), specs.environment_of(spec).keys()
        absent = had.feeds.keys() - wanted
        came_from_file = any(CLUSTER not in sources for sources in had.feeds.values())
        if spec.name not in self._history.records:
            absent |= present - wanted
            # Any missing env file may have given them, so the first to keep them does not hide the others.
            absent.update(*(each.keys for each in self._kept_env_files(spec.name) if given.missing))
        elif came_from_file and not self._history.explains(spec.name):
            absent |= present - wanted
        # A value that an earlier env file gives now may be one that this file has overruled.
        for earlier in earlier_inputs:
            if earlier.kind is InputKind.ENV_FILE:
                absent |= (earlier.feeds.keys() & had.feeds.keys()).difference(had.deleted)
        if given.missing and self._history.own(spec.name, given) is None:
            # Several files may have moved at once, and the first has kept what all of them gave.
            absent.update(*(had.feeds.keys() & each.keys for each in self._kept_env_files(spec.name)))
        already_plain = present | (had.feeds.keys() - had.deleted)
        spec, given = self._without_former_secrets(spec, given, already_plain)
        given, had = self._check_env_file_age(spec, given, had)
        entries = specs.environment_of(running) | specs.environment_of(spec)
        empty = [name for name in had.feeds | given.feeds if entries.get(name) == f"{name}="]
        given = replace(given, empty=tuple(sorted(empty)))
        return specs.with_variables(spec, running, self._keys_to_keep(spec.name, given, had, absent, present))

    def _without_placeholders(self, spec: ServiceSpec, given: Input, had: Input) -> tuple[ServiceSpec, Input]:
        """Return `spec` and the env file `given` without empty variables that would erase deployed values.

        Such `NAME=` lines are typical of a copied example file. A variable is removed only if its value was
        deployed from a source that this client cannot read, such as another checkout's untracked file.
        """
        if last := self._last.get(spec.name):
            had_value = {
                name for name, entry in specs.environment_of(last).items() if entry.partition("=")[2]
            }
        else:
            had_value = had.feeds.keys() - {*had.empty, *had.deleted}
        new = specs.environment_of(spec)
        placeholders = [
            name
            for name, sources in given.feeds.items()
            if new.get(name) == f"{name}="
            and name in had_value
            and all(map(is_untracked, sources))
            and had.feeds.get(name)
            and _is_lacking(given, name, had.feeds[name])
            and not dropping.removes(self._report.dropped, given, name)
        ]
        if not placeholders:
            return spec, given
        feeds = {name: sources for name, sources in given.feeds.items() if name not in placeholders}
        absence = f"your copy of {given.name} lacks values that were deployed from another checkout"
        return specs.without_variables(spec, placeholders), replace(given, feeds=feeds, absence=absence)

    def _without_former_secrets(
        self, spec: ServiceSpec, given: Input, already_plain: Collection[str]
    ) -> tuple[ServiceSpec, Input]:
        """Return `spec` and the env file `given` without the `shoal env` values that were ever in a secret.

        As environment variables, those values could be read by any user with the viewer role. The names in
        `already_plain` are not removed, because the service has had them as environment variables before.
        """
        withheld = [
            name
            for name, sources in given.feeds.items()
            if CLUSTER in sources and name not in already_plain and self._history.has_fed_secret(name)
        ]
        if not withheld:
            return spec, given
        self._add_finding(Outcome.WITHHELD, given, spec.name, withheld)
        feeds = {name: sources for name, sources in given.feeds.items() if name not in withheld}
        return specs.without_variables(spec, withheld), replace(given, feeds=feeds)

    def _check_env_file_age(self, spec: ServiceSpec, given: Input, had: Input) -> tuple[Input, Input]:
        """Warn if the env file `given` changes values although it is older than the last deployed copy.

        Return updated copies of (`given`, `had`), where `had` is the file's earlier record:

        - `given.modified` becomes the newest modification time of any copy that has changed values.
        - After a warning, `had.deleted` no longer lists the variables that the old copy brings back. So a
          checkout that had deleted those variables deletes them again with its next deployment.
        """
        old = specs.environment_of(self._last.get(spec.name, ServiceSpec()))
        new = specs.environment_of(spec)
        changed = [
            name
            for name, sources in (had.feeds | given.feeds).items()
            if old.get(name) != new.get(name)
            and any(each in given.readable and is_untracked(each) for each in sources)
        ]
        if changed and 0 < given.modified < had.modified:
            self._add_finding(Outcome.OLDER, given, spec.name, changed)
            # A line that a stale copy brings back is not new: the checkout that deleted it does so again.
            had = replace(had, deleted=tuple(name for name in had.deleted if name not in given.feeds))
        return replace(given, modified=max(had.modified, given.modified if changed else 0)), had

    def _kept_env_files(self, service: str) -> list[Finding]:
        wanted = (service, Outcome.KEPT, InputKind.ENV_FILE)
        return [each for each in self._findings if (each.service, each.outcome, each.input.kind) == wanted]

    def _keep_bound_files(self, spec: ServiceSpec, given: Input) -> ServiceSpec:
        had, running = self._recorded(spec.name, given), self._last.get(spec.name, ServiceSpec())
        known = {*had.feeds, *specs.bound_files(running, given.name, given.target)}
        inner = [each.target for each in spec.task_template.mounts if each.type != "tmpfs"]
        covered = tuple(f"{each}/" for each in inner if each.startswith(f"{given.target}/"))
        absent = known.difference(specs.files_of(spec), given.feeds)
        visible = [path for path in absent if not f"{path}/".startswith(covered)]
        old, new = specs.mount_at(running, given.target), specs.mount_at(spec, given.target)
        # In another type of mount, as after a change of `:ro`, the files would need other modes.
        files = specs.files_of(running) if (old and old.type) == (new and new.type) else {}
        kept = {path: files[path] for path in self._keys_to_keep(spec.name, given, had, visible, files)}
        if not kept:
            return spec
        self._kept_objects.update(specs.object_of(each).partition(":")[2] for each in kept.values())
        binds = [each.target for each in self._inputs(spec.name) if each.kind is InputKind.BIND]
        return specs.with_bound_files(spec, running, kept, given.target, binds)

    def _keep_content(self, spec: ServiceSpec, given: Input) -> ServiceSpec:
        if not given.missing:
            return spec
        own = [self._last[spec.name]] if spec.name in self._last else []
        if not self._has_object(given.target):
            self._add_finding(Outcome.NEEDED, given, spec.name)
            return spec
        self._add_finding(Outcome.KEPT, given, spec.name)
        return specs.with_file_modes(spec, [*own, *self._last.values()], given.target, given.feeds)

    def _check_age(self, service: str, given: Input, steps: _Steps) -> None:
        """Warn if the plan updates a secret or config from a file older than the last deployed copy.

        Modification times are compared, because a stored hash could reveal a secret's content. Also add the
        file to `records`, with its time if its content is deployed.
        """
        had = self._history.own(service, given)
        if had and not self._plan_changes(service, given.target, steps, also_new=True):
            given = replace(given, modified=had.modified)
        elif had and 0 < given.modified < had.modified:
            self._add_finding(Outcome.OLDER, given, service)
        self._record(service, given, had, had.feeds if had and given.missing else ())

    # --- variables and override files, which stop a deployment --------------------------------------------

    def _refuse_unless_allowed(self, given: Input, service: str, keys: Iterable[str]) -> None:
        any_variable = self._report.allow_unset and given.kind is InputKind.VARIABLE
        for key in keys:
            allowed = any_variable or dropping.allows_loss(self._report.dropped, given, service, key)
            self._add_finding(Outcome.DROPPED if allowed else Outcome.STOPS, given, service, [key])

    def _check_variable(self, service: str, given: Input, steps: _Steps) -> None:
        had, is_exact = self._history.own(service, given), self._history.explains(service)
        sources = self._history.variable_sources(given.name)
        always_default = given.missing and given.optional and not (sources or had)
        if not always_default:
            self._record(service, given, had)
        if not given.missing or (is_exact and had and had.missing and given.feeds.keys() <= had.feeds.keys()):
            return
        was_deleted = not sources.isdisjoint(given.readable)
        is_empty = bool(given.absence)
        if given.optional and (was_deleted or ((is_exact or is_empty) and not sources)):
            return
        # As after `TAG=v2 shoal deploy`. Without a record, the default itself may have been edited.
        may_be_one_off = sources <= {f"{SHELL}@{self._report.checkout}"}
        for key in given.feeds:
            if not self._plan_changes(service, key, steps, also_new=bool(sources)):
                continue
            if not sources and (key == EVERYTHING or key.startswith(("build", "image"))):
                continue  # any edit changes these, so the change says nothing about the variable
            running_text = texts_of(self._running.get(service, ServiceSpec())).get(key, "")
            if (
                given.optional
                and not sources
                and any(gap.text in running_text for gap in given.gaps.get(key, ()))
            ):
                continue  # the service runs with the default, so something else changes this key
            if given.optional and may_be_one_off and not key.startswith(_NEVER_DEFAULTED):
                self._add_finding(Outcome.DEFAULTED, given, service, [key])
            else:
                self._refuse_unless_allowed(given, service, [key])

    def _check_files_read(self, service: str, given: Input, steps: _Steps) -> None:
        """Add findings for the override files, or Git-ignored build files, that were read before but not now.

        - An override file that this checkout lacks stops the deployment.
        - An override file that was removed on purpose causes a warning.
        - A build file that this checkout lacks causes a warning.

        An override file counts only if the plan changes the service, and a build file only if the plan
        changes the image.
        """
        is_build = given.kind is InputKind.BUILD
        had, key = self._recorded(service, given), "image" if is_build else EVERYTHING
        changes = self._plan_changes(service, key, steps, also_new=True)
        for name in sorted(had.feeds.keys() - given.feeds.keys()) if changes else ():
            file, is_lacking = replace(given, name=name), _is_lacking(given, name, had.feeds[name])
            if is_build:
                if is_lacking:
                    self._add_finding(Outcome.DROPPED, file, service, ["the image"])
            elif is_lacking:
                self._refuse_unless_allowed(file, service, [key])
            elif service in self._running:
                unread = replace(file, absence=f"{name} is no longer read")
                self._add_finding(Outcome.DROPPED, unread, service, [key])
        if given.feeds or had.feeds or self._history.own(service, given):
            self._record(service, given, had)

    def _plan_changes(self, service: str, key: str, steps: _Steps, *, also_new: bool) -> bool:
        """Return whether the plan's `steps` change `key`: a Compose field of `service`, a secret or a config.

        With `also_new`, setting a first value counts as a change too.
        """
        if key.startswith(("secret:", "config:")):
            action = steps[key].action if key in steps else "keep"
            return action == "update" or (also_new and action == "create")
        if key.startswith(ENVIRONMENT) and service in self._last:
            name = key.removeprefix(ENVIRONMENT)
            old = specs.environment_of(self._last[service]).get(name)
            return also_new if old is None else old != specs.environment_of(self._wanted[service]).get(name)
        if service not in self._running or key.startswith(STACK_SETTING):
            return also_new
        step = steps.get(f"service:{service}")
        field = _PLAN_FIELDS.get(key.partition(".")[0], key)
        for change in step.changes if step else ():
            entry = f"{change.field}.{change.key}." if change.key else f"{change.field}."
            overlaps = key == EVERYTHING or entry.startswith(f"{field}.") or field.startswith(entry)
            if overlaps and (also_new or change.how != "added"):
                return True
        return False


def without_bytecode(given: Input, keys: list[str]) -> list[str]:
    """Return `keys` without the `__pycache__` files of a bind-mounted folder, for use in messages.

    If a checkout lacks such files, their deployed copies stay in the spec only so that no task restarts. The
    user need not hear about that.
    """
    is_folder = given.kind is InputKind.BIND and given.optional
    return [key for key in keys if not (is_folder and "/__pycache__/" in key)]


def _is_lacking(given: Input, key: str, sources: Sequence[str]) -> bool:
    """Return True if `key` is just missing on this client, and False if it was deleted on purpose.

    `key` is a variable or file that the input `given` no longer supplies. `sources` are the places that it
    came from, such as Git. In general, it was deleted if the client can read one of those places.
    """
    readable = set(given.readable) - ({GIT} if key in given.unavailable else set())
    if given.kind is InputKind.BIND and not given.optional:  # the Compose file names this very file
        return True
    if not sources:  # no client has reported where it came from
        return given.missing or key in given.unavailable
    return readable.isdisjoint(sources)
