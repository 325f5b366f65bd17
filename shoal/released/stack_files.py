"""Adapters for the first release's reader of Compose files, which went from nodes straight to Engine JSON."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, cast

from cluster.api.spec_json import spec_json
from cluster.spec import ConfigSpec, NetworkSpec, SecretSpec
from cluster.values import quantities, text_file
from shoal.client.answers import ObjectJson
from shoal.client.engine.requests import Json
from shoal.client.stacks.namespace import Namespace
from shoal.client.stacks.state import find
from shoal.client.typed import typed
from shoal.client_side.deploy import Deployment
from shoal.compose import compose_file
from shoal.compose.project.translation import Translation
from shoal.compose.sections import deploy_section, mounts, networks, outside, payloads, services
from shoal.compose.sections.payloads import Payload
from shoal.compose.sections.service_section import SERVICE, Fallback, ServiceReader
from shoal.compose.stack import Stack
from shoal.compose.syntax import document, environment, reading
from shoal.compose.syntax.interpolation import Variables
from shoal.compose.syntax.long_form import (
    LongAttachment,
    LongDeploy,
    LongFile,
    LongMount,
    LongRequest,
    LongVolume,
)
from shoal.compose.syntax.node import ComposeError, Node, Remarks, placed
from shoal.earlier.compose.comparison import refused_env_file
from shoal.released.merging import merge

Config = dict[str, Any]
MOUNT = reading.readers(LongMount)
ATTACHMENT = reading.readers(LongAttachment)
DEPLOY_FIELDS = tuple(reading.readers(LongDeploy))
FIELDS = (*SERVICE, "env_file", "volumes")


def part(self: Translation, name: str) -> Any:
    return self.config.get(name)


def _json(spec: object) -> Json:
    made: Json = spec_json(spec)
    return made


# --- files and nodes ----------------------------------------------------------------------------------------


def parse(text: str, file: str) -> Node:
    root = document.parse(text, file, remarks := Remarks())
    remarks.check()
    return root


def tree(source: compose_file.Source, warnings: list[str], *, interpolated: bool = True) -> Node:
    roots = compose_file.trees(source, remarks := Remarks(), interpolated=interpolated)
    remarks.check()
    warnings += remarks.warnings
    merged, *others = roots
    for other in others:
        merged = merge(merged, other)
    return merged


def interpolate(node: Node, variables: Mapping[str, str], unset: Callable[[str], None]) -> Node:
    value = node.value
    if isinstance(value, list):
        return node.of([interpolate(item, variables, unset) for item in value])
    if isinstance(value, dict):
        return node.of({key: interpolate(item, variables, unset) for key, item in value.items()})
    if not isinstance(value, str):
        return node
    filled = Variables(variables, remarks := Remarks()).fill(value, node)
    for warning in remarks.warnings:
        if warning.startswith("the variable "):
            unset(warning.split()[2])
    return node.of(filled)


def read_environment(path: Path) -> dict[str, str | None]:
    return environment.parse(text_file.read(path), str(path))


def env_file_fallback() -> Fallback:
    return refused_env_file


def fields(node: Node, known: Collection[str]) -> dict[str, Node]:
    return reading.section(node, dict.fromkeys(known, lambda item: item))


def entries(node: Node) -> dict[str, Node]:
    return {key: item for key, item in reading.mapping(node).items() if not key.startswith("x-")}


def items(node: Node) -> list[Node]:
    return reading.items(node, lambda item: item)


def choice(node: Node, allowed: Collection[str]) -> str:
    return str(reading.choice(*allowed)(node))


def integer(node: Node, least: int = 0) -> int:
    if not least <= (value := reading.integer(node)) < 1 << 63:
        raise ComposeError(node, f"{value} is out of range: the least is {least}")
    return value


def nano_cpus(node: Node) -> int:
    return reading.located(node, quantities.nano_cpus)


def external(node: Node, given: Mapping[str, Node], key: str) -> tuple[bool, str]:
    readers: dict[str, reading.Reader] = {"name": reading.text, "external": outside.external}
    read = cast("LongVolume", {name: readers[name](given[name]) for name in readers if name in given})
    named = outside.named(key, node, read)
    if named.get("external") and (extra := sorted(given.keys() - readers.keys())):
        raise ComposeError(node, f'conflicting parameters "external" and {", ".join(map(repr, extra))}')
    return bool(named.get("external")), named.get("name", "")


# --- the key `deploy` ---------------------------------------------------------------------------------------


def read_deploy(node: Node) -> LongDeploy:
    return reading.record(node, LongDeploy)


def read_requests(node: Node) -> list[LongRequest]:
    return reading.items(node, lambda item: reading.record(item, LongRequest))


def _deploy(key: str, node: Node) -> Any:
    return read_deploy(node.of({key: node})).get(key, {})


def _has_nodes(given: Mapping[str, object]) -> bool:
    return any(isinstance(each, Node) for each in given.values())


def mode(given: Annotated[Mapping[str, Node], _has_nodes]) -> Json:
    node = next(iter(given.values()), Node(None, "", 1, ""))
    with placed(given.get("replicas", node)):
        return _json(deploy_section.mode(read_deploy(node.of(dict(given)))))


def placement(node: Node | None) -> Json:
    return {} if node is None else _json(deploy_section.placement(_deploy("placement", node)))


def resources(node: Node | None) -> Json:
    return {} if node is None else _json(deploy_section.resources(_deploy("resources", node)))


def restart(node: Node | None, restart_key: Node | None) -> Json | None:
    if node is not None:
        return _json(deploy_section.restart(_deploy("restart_policy", node), ""))
    if restart_key is None:
        return None
    policy = reading.located(restart_key, lambda word: deploy_section.restart(None, word))
    return None if policy is None else _json(policy)


def update(node: Node | None, actions: tuple[str, ...]) -> Json | None:
    if node is None:
        return None
    if "failure_action" in node.items:
        choice(node.items["failure_action"], actions)
    return _json(deploy_section.update(_deploy("update_config", node)))


# --- what a service refers to -------------------------------------------------------------------------------


class Mounts:
    def __init__(self, namespace: Namespace, volumes: Mapping[str, Node], folder: Path) -> None:
        self._namespace = namespace
        self._read = mounts.reader(folder, str(Path.home()))
        self._config = {key: mounts.read_volume(key, node) for key, node in volumes.items()}

    def mounts(self, node: Node) -> list[Json]:
        with placed(node):
            return [_json(mounts.spec(each, self._config, self._namespace)) for each in self._read(node)]

    def tmpfs(self, node: Node) -> list[Json]:
        with placed(node):
            return [_json(mounts.tmpfs(entry)) for entry in reading.one_or_more(node)]


class Networks:
    def __init__(self, namespace: Namespace, node: Node) -> None:
        self._namespace, self._node = namespace, node
        self._config = {key: networks.read_network(key, item) for key, item in entries(node).items()}
        self._used: dict[str, None] = {}

    def attachments(self, node: Node | None, service: str) -> list[Json]:
        wanted = {} if node is None else networks.read_attachments(node)
        with placed(node or self._node):
            made = networks.attachments(wanted, self._config, self._namespace, service)
        self._used |= dict.fromkeys(wanted or [networks.DEFAULT])
        return [_json(each) for each in made]

    def used(self) -> tuple[dict[str, Json], dict[str, Node]]:
        """Return the specs of the networks to make, and the places of the external ones, by name."""
        made, others = {}, {}
        for key in self._used:
            config, node = self._config.get(key, {}), self._node.items.get(key, self._node)
            if config.get("external"):
                others[config["name"]] = node
                continue
            with placed(node):
                spec = networks.spec(key, config, self._namespace)
            made[spec.name] = _json(spec)
        return made, others


class Payloads:
    def __init__(
        self, kind: str, namespace: Namespace, node: Node, folder: Path, variables: Mapping[str, str]
    ) -> None:
        self._kind, self._namespace = kind, namespace
        self._config = {key: payloads.read(key, item, folder) for key, item in entries(node).items()}
        self.all = {key: self._payload(key, node.items[key], variables) for key in self._config}

    def _payload(self, key: str, node: Node, variables: Mapping[str, str]) -> Payload:
        config = self._config[key]
        if config.get("external"):
            return Payload(config["name"], node, None)
        with placed(node):
            kind = SecretSpec if self._kind == "secret" else ConfigSpec
            spec = payloads.spec(kind, key, config, self._namespace, variables)
        return Payload(spec.name, node, spec)

    def references(self, node: Node | None) -> list[Json]:
        if node is None:
            return []
        with placed(node):
            named = payloads.references(
                payloads.read_references(node), self._config, self._namespace, self._kind
            )
        prefix = self._kind.capitalize()
        return [{"File": _json(file), f"{prefix}ID": "", f"{prefix}Name": name} for name, file in named]


@dataclass(frozen=True)
class Surroundings:
    namespace: Namespace
    networks: Networks
    secrets: Payloads
    configs: Payloads
    mounts: Mounts
    folder: Path
    variables: Mapping[str, str]
    warnings: list[str]


def service(name: str, node: Node, around: Surroundings) -> services.Service:
    remarks = Remarks()
    given = ServiceReader(around.folder, around.variables, remarks, fallback=refused_env_file)(node)
    remarks.check()
    around.warnings.extend(remarks.warnings)
    around.networks.attachments(node.items.get("networks"), name)  # so they count as used
    top: LongFile = {"networks": around.networks._config, "volumes": around.mounts._config}
    top |= {"secrets": around.secrets._config, "configs": around.configs._config}
    with placed(node):
        spec = services.spec(name, given, top, around.namespace)
        return services.Service(name, spec, services.depends_on(given), node)


def stack(
    self: Stack,
    namespace: Namespace,
    services: tuple[services.Service, ...],
    networks: Mapping[str, Any],
    outside_networks: Mapping[str, Node],
    secrets: tuple[Payload, ...],
    configs: tuple[Payload, ...],
    warnings: tuple[str, ...] = (),
) -> None:
    specs = {name: typed({"Name": name, **spec}, NetworkSpec) for name, spec in networks.items()}
    Stack.__init__(
        self, namespace, services, specs, {}, outside_networks, secrets, configs, warnings=warnings
    )


def read_files(paths: Sequence[str], environ: Mapping[str, str], stdin: str = "") -> compose_file.Source:
    return compose_file.read_files(paths, environ, stdin.encode())


def find_payload(deployment: Deployment, kind: str, name: str) -> ObjectJson | None:
    """Return the secret or config of exactly this name."""
    return find(deployment.engine, kind, name)
