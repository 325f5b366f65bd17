"""Deploy a stack: create what is missing, update what differs, and leave the rest alone.

Networks and cluster volumes come first, then the steps (`shoal.compose.steps`) with what they need, and the
other services when all steps have completed; each when what it depends on is far enough. Broken off at any
point, the same command goes on from there.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import groupby

from cluster.api.deployments import Refusal
from cluster.api.spec_json import spec_json
from cluster.errors import Conflict
from cluster.extensions.depends_on import COMPLETED, Dependency
from cluster.volumes.empty_volumes import ALLOW, FLAG, HEADER
from shoal.cli.output import print_line
from shoal.client.answers import (
    ContainerJson,
    ObjectJson,
    PlanJson,
    ProposalJson,
    RefusalJson,
    ServiceJson,
    SpecJson,
)
from shoal.client.engine.requests import Engine, EngineError
from shoal.client.observing import get_service, list_services, naming_removal
from shoal.client.pinning import pin
from shoal.client.stacks.batches import Outcome, Write, send
from shoal.client.stacks.state import Present, name_of
from shoal.client.task_ends import may_still_run
from shoal.client.typed import same_spec, typed
from shoal.client_side.conditions import Progress
from shoal.client_side.contents import Contents, with_ids
from shoal.client_side.handover import Handover, is_in_the_way
from shoal.client_side.reruns import (
    is_replaced,
    may_give_up,
    step_spec,
    wait_for_predecessor,
    with_restart,
    would_change,
)
from shoal.client_side.restarts import with_new_revision, with_seen, with_stored_labels
from shoal.client_side.updating import update_service
from shoal.client_side.waiting import Hopeless, Waiter
from shoal.compose.sections.services import Service
from shoal.compose.stack import Stack
from shoal.compose.steps import first_services
from shoal.stack.images import ALWAYS, NEVER, digest_holders, digest_source, set_image
from shoal.stack.live_runs import is_in_progress, live_tasks, second_run, silent_hosts
from shoal.stack.refusals import check_networks, check_refusals, has_volume

_POLL_SECONDS = 0.3
CHECKED_AT_ONCE = 500
"""Services whose specifications go into one request."""
_NOT_CHECKED = (404, 413)
"""Answers of docker's own engine, which tells one mistake at a time, and to large secrets in great number."""


@dataclass
class Options:
    """These options steer a deployment. `auth` gives X-Registry-Auth for an image, or ""; `timeout` is
    seconds for each wait."""

    prune: bool = False
    spared: Collection[str] = ()
    """Pruning leaves the services of these own names alone."""
    paused: Collection[str] = ()
    """The services of these full names are not written, as that would clear their paused update."""
    restart_failed: bool = False
    """A long-running service is restarted if one of its tasks has failed for good."""
    resolve: str = ALWAYS
    auth: Callable[[str], str] = lambda image: ""
    pin: Callable[[Engine, SpecJson, str, str], bool] = pin
    timeout: float = 600.0
    allow_empty_volumes: bool = False
    read_back: bool = False
    """Each write is read back into `Deployment.written`."""
    tell: Callable[[str], None] = print_line
    warn: Callable[[str], None] = print_line
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    tell_unchanged: bool = True
    """Services that stay as they are get a line, too."""
    checkpoint: Callable[[], None] = lambda: None
    """This is called after each step, and raises ShoalError if the deployment must not go on."""


@dataclass
class Deployment:
    """A deployment is one run of `stack deploy`."""

    engine: Engine
    stack: Stack
    options: Options
    services: dict[str, str] = field(default_factory=dict)
    """Ids of the services that are deployed, by their own names."""
    written: dict[str, SpecJson] = field(default_factory=dict)
    """With `read_back`, these are the specs as the managers stored them for this run, by id."""
    _stored: dict[str, ServiceJson] = field(default_factory=dict)
    """The services that are deployed have these ids and specs, by their own names."""
    _changed: set[str] = field(default_factory=set)
    """These services got another spec. Only an engine without plans, which gets no revisions, needs this."""
    _skipped: set[tuple[str, str]] = field(default_factory=set)
    """Each of these services goes on without a dependency that is not required."""
    _unfinished: list[Service] = field(default_factory=list)
    """These steps are deployed, and not yet known to have ended."""
    _commands: dict[str, ContainerJson] = field(default_factory=dict)
    """Each unfinished step was written with this container spec."""
    _holders: dict[str, ServiceJson] = field(default_factory=dict)
    """These deployed services have the stack's digests, by image name."""

    def run(self) -> None:
        """Deploy. Raises ComposeError for what the file needs and does not exist, ShoalError for refusals."""
        present = Present.of(self.engine, self.stack.namespace)
        self._holders = digest_holders(present.services)
        self.check()
        there = {name_of(each): each for each in present.services}
        moves = Handover(self.engine, self._waiter, self.stack.services, there)
        new = {s.name for s in self.stack.services if s.spec.name not in there and not moves.takes_over(s)}
        first = first_services(self.stack.services, new)
        left_out = self._left_out(present) if self.options.prune else []
        self._prune([each for each in left_out if not first or is_in_the_way(each, first)], there)
        self._make_networks(present)
        if first:
            self._contents.create()
        else:
            self._contents.write()
        self._make_volumes()
        self._deploy_all(first, there, moves)
        self._finish_steps()
        self._prune(left_out, there)
        self._contents.write()
        self._deploy_all(
            [each for each in self.stack.services if each.name not in self.services], there, moves
        )

    @cached_property
    def _waiter(self) -> Waiter:
        options = self.options
        return Waiter(self.engine, options.timeout, _POLL_SECONDS, self._tell, options.clock, options.sleep)

    @cached_property
    def _contents(self) -> Contents:
        return Contents(self.engine, self.stack, self._tell)

    @cached_property
    def _restarting(self) -> list[str]:
        """A change of these services restarts others."""
        names = {each.name for s in self.stack.services for each in s.depends_on.values() if each.restart}
        return [service.spec.name for service in self.stack.services if service.name in names]

    def check(self) -> None:
        """Ask the managers what they would refuse, before anything is made. Raises ComposeError."""
        proposal = self.proposal()
        specs = proposal["Services"]
        refused: list[RefusalJson] = []
        empty: list[RefusalJson] = []
        for first in range(0, max(len(specs), 1), CHECKED_AT_ONCE):
            part = {**proposal, "Services": specs[first : first + CHECKED_AT_ONCE]}
            try:
                answer: PlanJson = self.engine.post("/shoal/plan", part, check=True)
            except EngineError as error:
                if error.status not in _NOT_CHECKED:
                    raise
                return
            refused += (answer or {}).get("Refusals") or ()
            empty += (answer or {}).get("EmptyVolumes") or ()
        check_refusals(self.stack, [typed(each, Refusal) for each in refused])
        if empty and not self.options.allow_empty_volumes:
            raise Conflict("\n".join(each["Message"] for each in empty)).unless(FLAG)
        for each in empty:
            self.options.warn(each["Message"])

    def proposal(self, resolve: str = NEVER) -> ProposalJson:
        """Return what `run` would ask for, for POST /shoal/plan. By default, images stay as the services
        have them pinned. Raises Conflict if a step would run beside its last run."""
        check_networks(self.engine, self.stack)
        payloads: ProposalJson = {
            "Secrets": [spec_json(p.spec) for p in self.stack.secrets if p.spec is not None],
            "Configs": [spec_json(p.spec) for p in self.stack.configs if p.spec is not None],
        }
        services = []
        present = Present.of(self.engine, self.stack.namespace)
        self._holders = digest_holders(present.services)
        there = {name_of(each): each for each in present.services}
        remove = [each["ID"] for each in self._left_out(present)] if self.options.prune else []
        stored = {s.name: there[s.spec.name] for s in self.stack.services if s.spec.name in there}
        for service in self.stack.services:
            spec: SpecJson = spec_json(service.spec)
            existing = there.get(spec["Name"])
            self._set_image(service, spec, existing, "", resolve)
            if existing:
                failed = self.options.restart_failed
                spec = with_restart(self.engine, service, spec, existing, stored, failed=failed)
                if service.is_step:
                    spec = step_spec(self.engine, service, spec, existing)
                    self._check_lost_run(service, spec, existing, payloads)
                remove += [existing["ID"]] if is_replaced(service, spec, existing, present.services) else []
            services.append(spec)
        networks = spec_json(list(self.stack.networks.values()))
        proposal: ProposalJson = {"Networks": networks, **payloads, "Services": services}
        return {**proposal, "Remove": remove} if remove else proposal

    def _check_lost_run(
        self, step: Service, spec: SpecJson, existing: ServiceJson, payloads: ProposalJson | None = None
    ) -> None:
        """Raise Conflict if the spec changes a step whose run may be alive on a node that is down."""
        hosts = silent_hosts(self.engine, live_tasks(self.engine, existing))
        if hosts and (
            is_replaced(step, spec, existing, ()) or would_change(self.engine, spec, payloads) is not False
        ):
            raise second_run(spec["Name"], hosts)

    def _tell(self, line: str, *, unchanged: bool = False) -> None:
        if self.options.tell_unchanged or not unchanged:
            self.options.tell(line)
        self.options.checkpoint()

    # --- networks and volumes ----------------------------------------------------------------------------

    def _make_networks(self, present: Present) -> None:
        there = {name_of(each) for each in present.networks}
        for name, spec in sorted(self.stack.networks.items()):
            if name not in there:
                self._tell(f"network {name}: created")
                self.engine.post("/networks/create", spec_json(spec))

    def _make_volumes(self) -> None:
        """Make the cluster volumes that are missing. Others keep their data, and their specification."""
        for spec in self.stack.volumes:
            if not has_volume(self.engine, spec.name):
                self.engine.post("/volumes/create", spec_json(spec))
                self._tell(f"volume {spec.name}: created")

    # --- services -----------------------------------------------------------------------------------------

    def _deploy_all(
        self, services: Sequence[Service], there: Mapping[str, ServiceJson], moves: Handover
    ) -> None:
        """Deploy these services in their order; independent ones that follow each other go together."""
        steps = any(service.is_step for service in services)

        def is_independent(service: Service) -> bool:
            name = service.spec.name
            if name in self.options.paused:
                return False
            if service.is_step or service.depends_on or name in self._restarting or moves.takes_over(service):
                return False
            if name in there:  # it waits for the steps before it, and another mode takes two writes
                mode: SpecJson = {"Mode": spec_json(service.spec.mode)}
                if steps or service.starts_again or is_replaced(service, mode, there[name], there.values()):
                    return False
                if self.options.restart_failed and may_give_up(there[name]):
                    return False
            return self._contents.is_written(service)

        for independent, run in groupby(services, is_independent):
            if len(together := list(run)) > 1 and independent:
                self._deploy_together(together, there)
            else:
                for service in together:
                    self._deploy(service, there, moves)

    def _deploy(self, service: Service, there: Mapping[str, ServiceJson], moves: Handover) -> None:
        """Create or update one service, when its dependencies allow it."""
        for dependency in service.depends_on.values():
            self._wait_for(service.name, dependency)
        if service.spec.name in there and not service.is_step:
            self._finish_steps()
        self._contents.write(service)
        moves.free_for(service, self.services)
        spec = with_ids(spec_json(service.spec), self._contents.ids("secret"), self._contents.ids("config"))
        self.services[service.name] = self._service(service, spec, there)
        if service.is_step:
            self._unfinished.append(service)
            self._commands[service.name] = self._command_of(service.name)

    def _deploy_together(self, services: Sequence[Service], there: Mapping[str, ServiceJson]) -> None:
        """Create or update independent services in one request."""
        updates = any(service.spec.name in there for service in services)  # they may have been written since
        listed = list_services(self.engine, self.stack.namespace.filter) if updates else []
        now, writes = {each["ID"]: each for each in listed}, []
        secrets, configs = self._contents.ids("secret"), self._contents.ids("config")
        for service in services:
            spec, auth = with_ids(spec_json(service.spec), secrets, configs), self.options.auth(service.image)
            if existing := there.get(spec["Name"]):
                existing = now.get(existing["ID"]) or get_service(self.engine, existing["ID"])
                spec = with_stored_labels(spec, existing["Spec"])
            self._set_image(service, spec, existing, auth, self.options.resolve)
            writes.append(self._write(service, spec, existing, auth))
        send(self.engine, writes, self._headers(""), self._read_back)

    def _read_back(self, outcomes: Sequence[Outcome]) -> None:
        """Note the stored specs of a batch, which have ids and defaults that the files lack."""
        ids = {each["ID"] for each in outcomes if each.get("ID")}
        if self.options.read_back and ids:
            listed = list_services(self.engine, self.stack.namespace.filter)
            self.written |= {each["ID"]: each["Spec"] for each in listed if each["ID"] in ids}

    def _write(self, service: Service, spec: SpecJson, existing: ServiceJson | None, auth: str) -> Write:
        def alone() -> None:
            self.services[service.name] = (
                self._update(service, spec, existing, auth) if existing else self._create(service, spec, auth)
            )

        target = {"ID": existing["ID"], "Version": existing["Version"]["Index"]} if existing else {}
        return Write({**target, "Spec": spec, "RegistryAuth": auth}, partial(self._written, service), alone)

    def _written(self, service: Service, outcome: Outcome) -> None:
        self.services[service.name] = outcome["ID"]
        self.written.setdefault(outcome["ID"], {"Name": service.spec.name})  # it may be gone already
        result = "updated" if service.spec.name in self._contents.rolled else outcome["Result"]
        self._tell(f"service {service.spec.name}: {result}", unchanged=result == "unchanged")

    def _headers(self, auth: str) -> dict[str, str]:
        headers = {"X-Registry-Auth": auth} if auth else {}
        return headers | ({HEADER: ALLOW} if self.options.allow_empty_volumes else {})

    def _command_of(self, name: str) -> ContainerJson:
        """Return a service's container spec now, without what a new version of a secret or config changes."""
        with naming_removal(name):
            spec = get_service(self.engine, self.services[name])["Spec"]
        return {**spec["TaskTemplate"]["ContainerSpec"], "Secrets": [], "Configs": []}

    def _service(self, service: Service, spec: SpecJson, there: Mapping[str, ServiceJson]) -> str:
        auth = self.options.auth(service.image)
        if (existing := there.get(spec["Name"])) is None:
            self._set_image(service, spec, None, auth, self.options.resolve)
            return self._create(service, spec, auth)
        # A handover, or an older manager with a secret's new version, may just have written it.
        existing = get_service(self.engine, existing["ID"])
        if spec["Name"] in self.options.paused:
            self._stored[service.name] = existing
            self.written[existing["ID"]] = existing["Spec"]
            return existing["ID"]
        self._set_image(service, spec, existing, auth, self.options.resolve)
        failed = self.options.restart_failed
        spec = with_restart(self.engine, service, spec, existing, self._stored, self._changed, failed=failed)
        if service.is_step:
            spec = step_spec(self.engine, service, spec, existing)
            self._check_lost_run(service, spec, existing)  # its image may only now have got another digest
        busy = service.is_step and is_in_progress(live_tasks(self.engine, existing))
        stops = (
            ", which stops its run in progress unless that ends within its stop grace period" if busy else ""
        )
        replaced = is_replaced(service, spec, existing, there.values())
        if spec["Name"] in self._restarting and (replaced or would_change(self.engine, spec)):
            spec = with_new_revision(spec, existing)
        if replaced:
            self.engine.delete(f"/services/{existing['ID']}")
            self._tell(f"service {spec['Name']}: removed, to be created in another mode{stops}")
            self._changed.add(service.name)
            return self._create(service, spec, auth)
        return self._update(service, spec, existing, auth, stops)

    def _update(
        self, service: Service, spec: SpecJson, existing: ServiceJson, auth: str, stops: str = ""
    ) -> str:
        update_service(self.engine, existing, spec, self._headers(auth))
        now = self._stored[service.name] = get_service(self.engine, existing["ID"])
        self.written[existing["ID"]] = now["Spec"]
        same = same_spec(now["Spec"], existing["Spec"])
        if not same:
            self._changed.add(service.name)
        untouched = same and spec["Name"] not in self._contents.rolled
        result = "unchanged" if untouched else f"updated{stops}"
        self._tell(f"service {spec['Name']}: {result}", unchanged=untouched)
        return existing["ID"]

    def _create(self, service: Service, spec: SpecJson, auth: str) -> str:
        if service.is_step:
            wait_for_predecessor(self.engine, self._waiter, spec["Name"])
        names = (name for name, each in service.depends_on.items() if each.restart and name in self._stored)
        spec = with_seen(spec, {name: self._stored[name]["Spec"] for name in names})
        headers = self._headers(auth)
        made: ObjectJson = self.engine.request("POST", "/services/create", body=spec, headers=headers)
        self._stored[service.name] = {"ID": made["ID"], "Spec": spec}
        if self.options.read_back:
            with naming_removal(spec["Name"]):
                self.written[made["ID"]] = get_service(self.engine, made["ID"])["Spec"]
        self._tell(f"service {spec['Name']}: created")
        return made["ID"]

    def _set_image(
        self, service: Service, spec: SpecJson, existing: ServiceJson | None, auth: str, resolve: str
    ) -> None:
        if existing is not None:
            spec["TaskTemplate"]["ForceUpdate"] = existing["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
        source = digest_source(service, existing, self._holders)
        set_image(self.engine, service, spec, source, auth, resolve, self.options.pin)

    def _left_out(self, present: Present) -> list[ServiceJson]:
        """Services that are there and not in the files."""
        kept = {service.spec.name for service in self.stack.services}
        kept.update(map(self.stack.namespace.scope, self.options.spared))
        return [each for each in present.services if name_of(each) not in kept]

    def _prune(self, left_out: Sequence[ServiceJson], there: dict[str, ServiceJson]) -> None:
        for each in left_out:
            if there.pop(name_of(each), None) is not None:
                self.engine.delete(f"/services/{each['ID']}")
                self._tell(f"service {name_of(each)}: removed, no longer in the Compose file")

    # --- order --------------------------------------------------------------------------------------------

    def _finish_steps(self) -> None:
        """Wait until the steps that are deployed have ended. Raises ShoalError if a required one has
        failed."""
        while self._unfinished:
            name, awaited = self._dependent(self._unfinished[0])
            dependent = next(service for service in self.stack.services if service.name == name)
            for dependency in {**dependent.depends_on, awaited.name: awaited}.values():
                if dependency.name in self.services:
                    self._wait_for(name, dependency)
            del self._commands[self._unfinished.pop(0).name]

    def _dependent(self, step: Service) -> tuple[str, Dependency]:
        """Return a service that waits for the step, one that requires it if there is any, and its
        dependency."""
        waiting = [
            (service.name, dependency)
            for service in self.stack.services
            if (dependency := service.depends_on.get(step.name)) and dependency.condition == COMPLETED
        ]
        alone = (step.name, Dependency(step.name, COMPLETED))  # its dependents may have inactive profiles
        return max(waiting, key=lambda each: each[1].required, default=alone)

    def _wait_for(self, name: str, dependency: Dependency) -> None:
        """Wait for a dependency. Raises ShoalError as soon as it, or any required step, has failed for
        good."""
        other, condition = dependency.name, dependency.condition

        def look() -> Progress:
            for dependent, step in map(self._dependent, self._unfinished):
                if step.required and step.name != other:
                    self._raise_if_hopeless(
                        dependent, step, self._waiter.progress(step.name, self.services[step.name], COMPLETED)
                    )
            now = self._waiter.progress(other, self.services[other], condition)
            if other in self._commands and self._commands[other] != self._command_of(other):
                raise Hopeless(f"somebody else has changed {other} meanwhile. The deployment stops here")
            return now

        now = self._waiter.until(f"service {name}", f"{other} ({condition})", look)
        if dependency.required:
            self._raise_if_hopeless(name, dependency, now)
        elif not now.met and (name, other) not in self._skipped:
            self._tell(f"service {name}: continuing without {other}: {now.text}")
            self._skipped.add((name, other))

    def _raise_if_hopeless(self, name: str, dependency: Dependency, now: Progress) -> None:
        if now.hopeless:
            message = (
                f"service {name} depends on {dependency.name}, which cannot meet the depends_on condition: "
                f"{now.text}"
            )
            if may_still_run(now.failed):
                raise Hopeless(message)
            if dependency.condition == COMPLETED:
                message += ". The deployment stops here. Run the same command to try again"
            raise Hopeless(message, dependency.name, self._waiter.last_lines(now.failed))

    @property
    def awaited(self) -> dict[str, str]:
        """These services are to converge, by name with their ids: all but steps that failed and were
        optional."""
        skipped = {other for _, other in self._skipped}
        failed = {service.name for service in self.stack.services if service.is_step} & skipped
        return {name: id for name, id in self.services.items() if name not in failed}
