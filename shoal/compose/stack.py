"""Makes a whole stack of its Compose files, and checks it as the managers would."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeVar

import msgspec

from cluster.errors import InvalidArgument, ShoalError
from cluster.extensions.registry import placed_warnings
from cluster.spec import ConfigSpec, NetworkSpec, SecretSpec, VolumeSpec
from cluster.validation.base_domain import as_if_named
from cluster.validation.specs import check_config, check_network, check_secret, check_service_content
from cluster.values.addresses import is_ip
from cluster.values.stack_label import COMPOSE_NAME
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.order import Circle, start_order
from shoal.compose.affinity import with_group_needs
from shoal.compose.compose_file import ComposeFiles, Source, read, without_collector
from shoal.compose.sections import cluster_volumes, container_options, networks, payloads, services
from shoal.compose.sections.payloads import Payload
from shoal.compose.sections.service_section import IGNORED
from shoal.compose.sections.services import Service
from shoal.compose.steps import awaited_names, with_label_dependencies, with_steps
from shoal.compose.syntax.long_form import LongNetwork, LongPayload, LongService, PayloadPart
from shoal.compose.syntax.node import ComposeError, Node, Remarks
from shoal.compose.syntax.reading import X_SHOAL

T = TypeVar("T")
_Part = TypeVar("_Part")
_USUAL_MODES = frozenset(
    f"{owner}{group}{others}"
    for owner in (4, 5, 6, 7)
    for group in (0, 4, 5, 6, 7)
    for others in (0, 4, 5, 6, 7)
    if owner | group == owner and group | others == group
)
"""Permissions that people give files, in octal: who writes one without its 0 has forgotten that."""
Place = tuple[str | int, ...]
"""Keys and numbers of items, from the outside in."""
Make = Callable[[Any], object]  # type: ignore[explicit-any]
"""Makes something of a value, or refuses it with a ShoalError."""


@dataclass(frozen=True)
class Stack:
    """A stack has the desired state of its objects, in the form that the Engine API takes."""

    namespace: Namespace
    services: tuple[Service, ...]
    """In the order in which they start."""
    networks: Mapping[str, NetworkSpec]
    places: Mapping[str, Node]
    """Where the networks are written, by their names."""
    outside_networks: Mapping[str, Node]
    secrets: tuple[Payload, ...]
    configs: tuple[Payload, ...]
    volumes: tuple[VolumeSpec, ...] = ()
    """Those of the cluster; nodes make their own."""
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True)
class Examined:
    """An examined stack is as much as could be made of its files, with the remarks on them."""

    files: ComposeFiles
    stack: Stack
    remarks: Remarks
    readable: bool
    """Any mistakes are only ones that the managers would find."""


def load(source: Source, name: str) -> Stack:
    """Load the stack of that name. Raises ComposeError for all mistakes in the files, and InvalidArgument."""
    loaded = examine(source, Namespace(name))
    loaded.remarks.check()
    return loaded.stack


def examine(source: Source, namespace: Namespace) -> Examined:
    """Read and check the files."""
    with without_collector():
        remarks = Remarks()
        files = read(source, remarks)
        readable = not remarks.mistakes
        return Examined(files, check(files, namespace, source.variables, remarks), remarks, readable)


def check(files: ComposeFiles, namespace: Namespace, variables: Mapping[str, str], remarks: Remarks) -> Stack:
    """Return the stack that the files describe; what the managers would refuse becomes remarks."""
    return _Checker(files, namespace, variables, remarks).stack()


class _Checker:
    """Makes specifications of the files, and remarks of what the managers would refuse."""

    def __init__(
        self, files: ComposeFiles, namespace: Namespace, variables: Mapping[str, str], remarks: Remarks
    ) -> None:
        self._files = files
        self._config = files.config
        self._namespace = namespace
        self._variables = variables
        self._remarks = remarks

    def stack(self) -> Stack:
        """All that could be made."""
        something = any(self._config.get(part) for part in ("services", "secrets", "configs"))
        if not something and not self._remarks.mistakes:
            self._remarks.mistakes.append(ComposeError(self._files.at("services"), "there are no services"))
        made, places, outside = self._networks()
        return Stack(
            namespace=self._namespace,
            services=tuple(self._with_steps(self._in_order(with_label_dependencies(self._services())))),
            networks=made,
            places=places,
            outside_networks=outside,
            secrets=tuple(self._payloads("secrets")),
            configs=tuple(self._payloads("configs")),
            volumes=tuple(self._volumes()),
            warnings=tuple(self._remarks.warnings),
        )

    def _wrong(self, message: str, *path: str | int) -> None:
        self._remarks.mistakes.append(ComposeError(self._files.at(*path), message))

    def _warn(self, warning: str, service: str, *path: str) -> None:
        self._remarks.warn(self._files.at("services", service, *path), warning)

    # --- services -----------------------------------------------------------------------------------------

    def _services(self) -> dict[str, Service]:
        made: dict[str, Service] = {}
        for name, given in self._config["services"].items():
            if "image" not in given:
                message = "image is missing: a cluster runs images from a registry, it builds none"
                self._wrong(message, "services", name)
                continue
            self._remark(name, given)
            try:
                spec = services.spec(name, given, self._config, self._namespace)
                check_service_content(checked := as_if_named(spec))
            except ShoalError:
                for path, message in self._refusals(name, given):
                    self._wrong(message, "services", name, *path)
                continue
            for warning, of_container in placed_warnings(checked).items():
                inner = ("labels",) if of_container else ("deploy", "labels")
                self._warn(warning, name, *inner)
            node, profiles = self._files.at("services", name), tuple(given.get("profiles", ()))
            made[name] = Service(
                name,
                spec,
                services.depends_on(given),
                node,
                profiles,
                resolve=given.get("resolve", ""),
                starts_again=given.get("starts_again", False),
                host_paths=tuple(given.get("host_paths", ())),
                restart_unset=given.get("restart_unset", False),
            )
        return made

    def _refusals(self, name: str, given: LongService) -> Iterator[tuple[Place, str]]:
        """What the managers would say of a service, and of which of its keys."""

        def make(name: str, part: LongService) -> None:
            spec = services.spec(name, {"image": "a", **part}, self._config, self._namespace)
            check_service_content(as_if_named(spec))

        naming = {
            key: text
            for key, text in given.get("deploy", {}).get("labels", {}).items()
            if key == COMPOSE_NAME
        }
        if message := refusal(partial(make, name), {"deploy": {"labels": naming}}):
            yield (), message
        whole = partial(make, "a" if message or naming else name)
        rest = {key: value for key, value in given.items() if key != X_SHOAL}
        if X_SHOAL in given and (message := refusal(whole, given)) != refusal(whole, rest):
            yield (
                (X_SHOAL,),
                message,
            )  # its keys depend on each other and on the service's: none is tried alone
        else:
            yield from blame(whole, rest)

    def _remark(self, name: str, given: LongService) -> None:
        """Warn of what means little, or another thing than it seems to."""
        node = self._files.at("services", name)
        if ignored := [*(key for key in IGNORED if key in node.items), *container_options.ignored(given)]:
            self._remarks.warn(node, f"ignored in a cluster: {', '.join(ignored)}")
        for key in ("command", "entrypoint"):
            if any("\u00a0" in word for word in given.get(key, ())):
                self._warn("a no-break space separates no words, as with docker: type a plain one", name, key)
        for part in ("secrets", "configs"):
            for reference in given.get(part, ()):
                digits = str(reference.get("mode", ""))
                if digits in _USUAL_MODES:
                    self._warn(
                        f"mode {digits} is a decimal number, 0{int(digits):o} in octal: write 0{digits}",
                        name,
                        part,
                    )
        for server in given.get("dns", ()):
            if not is_ip(server):
                self._warn(f"{server!r} is no IP address, and left out", name, "dns")
        for network, attachment in given.get("networks", {}).items():
            if fixed := {"ipv4_address", "ipv6_address"} & (attachment or {}).keys():
                self._warn(f"ignored in a cluster: {', '.join(sorted(fixed))}", name, "networks", network)

    def _with_steps(self, ordered: list[Service]) -> list[Service]:
        """Return the services with the steps as jobs, and warn of others that seem to run once."""
        staged = with_steps(with_group_needs(ordered))
        awaited = awaited_names(staged)
        for service in staged:
            given = self._config["services"][service.name]
            if service.name in awaited and not service.is_step:
                self._warn(
                    "a service with a schedule or 0 replicas is not a migration: a deployment does not run "
                    "it, and may update the services that depend on it without waiting",
                    service.name,
                )
            if given.get("restart") == "no" and service.spec.task_template.restart_policy is None:
                self._warn(
                    "ignored as with docker, unless another service waits for this one to complete. To "
                    "disable restarts, write deploy.restart_policy.condition: none",
                    service.name,
                    "restart",
                )
        return staged

    def _in_order(self, by_name: dict[str, Service]) -> list[Service]:
        """The services in the order in which they start. What can't be waited for is not."""
        for name, service in by_name.items():
            if unknown := [other for other in service.depends_on if other not in self._config["services"]]:
                warning = f"no service of the file, and not waited for: {', '.join(unknown)}"
                self._warn(warning, name, "depends_on")
            known = {other: how for other, how in service.depends_on.items() if other in by_name}
            by_name[name] = replace(service, depends_on=known)
        while True:
            try:
                order = start_order({name: service.depends_on for name, service in by_name.items()})
                return [by_name[name].ordered() for name in order]
            except Circle as circle:
                first = circle.names[0]
                warning = f"this goes in a circle, and is not waited for: {circle}"
                self._warn(warning, first, "depends_on")
                for name in circle.names:
                    others = {k: v for k, v in by_name[name].depends_on.items() if k not in circle.names}
                    by_name[name] = replace(by_name[name], depends_on=others)

    # --- networks, secrets, configs -----------------------------------------------------------------------

    def _networks(self) -> tuple[dict[str, NetworkSpec], dict[str, Node], dict[str, Node]]:
        """Networks that the stack makes, their places, and places of those that must exist, by name."""
        made: dict[str, NetworkSpec] = {}
        places: dict[str, Node] = {}
        outside: dict[str, Node] = {}
        given = self._config.get("networks", {})
        for key in networks.used(self._config["services"].values()):
            network = given.get(key, {})
            if network.get("external"):
                outside[network.get("name", key)] = self._files.at("networks", key)
            elif key in given or key == networks.DEFAULT:
                spec = self._checked(partial(self._network, key), network, "networks", key)
                if spec is not None:
                    made[spec.name] = spec
                    places[spec.name] = self._files.at("networks", key)
        return made, places, outside

    def _checked(self, make: Callable[[_Part], T], given: _Part, *path: str) -> T | None:
        """What `make` makes of a part of the files; None when it refuses, which becomes remarks."""
        try:
            return make(given)
        except ShoalError:
            for inner, message in blame(make, given):
                self._wrong(message, *path, *inner)
            return None

    def _network(self, key: str, network: LongNetwork) -> NetworkSpec:
        spec = networks.spec(key, network, self._namespace)
        check_network(spec)
        return spec

    def _volumes(self) -> Iterator[VolumeSpec]:
        secrets = self._config.get("secrets", {})
        for key, volume in self._config.get("volumes", {}).items():
            if cluster_volumes.KEY in volume and not volume.get("external"):
                try:
                    yield cluster_volumes.spec(key, volume, secrets, self._namespace)
                except InvalidArgument as error:
                    self._wrong(str(error), "volumes", key, cluster_volumes.KEY)

    def _payloads(self, part: PayloadPart) -> Iterator[Payload]:
        def make(key: str, payload: LongPayload) -> SecretSpec | ConfigSpec:
            kind = SecretSpec if part == "secrets" else ConfigSpec
            spec = payloads.spec(kind, key, payload, self._namespace, self._variables)
            if isinstance(spec, SecretSpec):
                check_secret(
                    msgspec.structs.replace(spec, data="YQ==") if payloads.command_of(payload) else spec
                )
            else:
                check_config(spec)
            return spec

        for key, payload in self._config.get(part, {}).items():
            node = self._files.at(part, key)
            if warning := payloads.ignored_command(payload):
                self._remarks.warn(node, warning)
            if payload.get("external"):
                yield Payload(payload.get("name", key), node, None)
            elif spec := self._checked(partial(make, key), payload, part, key):
                command = payloads.command_of(payload)
                written = self._files.at(part, key, X_SHOAL, "command") if command else None
                yield Payload(spec.name, node, spec, command, written)


def refusal(make: Make, value: object) -> str:
    """Return the message with which `make` refuses a value; "" if it accepts it."""
    try:
        make(value)
    except ShoalError as error:
        return str(error)
    return ""


def blame(make: Make, value: object) -> Iterator[tuple[Place, str]]:
    """Yield the place and the message of each mistake within a value.

    Each part of a refused mapping or list is tried alone. If that brings the same refusal, the parts are to
    blame, and within them their parts; if not, it is the way in which they go together.
    """
    message = refusal(make, value)
    if not message:
        return
    parts: list[tuple[str | int, object, Make]] = []
    if isinstance(value, dict):
        parts = [(key, part, partial(_inside, make, key)) for key, part in value.items()]
    elif isinstance(value, list):
        parts = [(number, part, lambda inner: make([inner])) for number, part in enumerate(value)]
    mistakes = [((key, *place), inner) for key, part, alone in parts for place, inner in blame(alone, part)]
    if any(inner == message for _, inner in mistakes):
        yield from mistakes
    else:
        yield (), message


def _inside(make: Make, key: str, value: object) -> object:
    return make({key: value})
