"""Convert a service of a stack into the API's spec, field for field as docker does."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

import msgspec

from cluster.errors import InvalidArgument
from cluster.extensions.depends_on import Dependency, label
from cluster.extensions.readiness import PREFIX as READY
from cluster.spec import (
    ConfigReference,
    ContainerSpec,
    CredentialSpec,
    DNSConfig,
    DriverConfig,
    EndpointSpec,
    HealthConfig,
    Mount,
    Privileges,
    SecretReference,
    ServiceSpec,
    TaskSpec,
    Ulimit,
)
from cluster.values.addresses import is_ip
from cluster.values.quantities import duration
from shoal.client.pinning import whole_name
from shoal.client.stacks.namespace import IMAGE, Namespace
from shoal.compose.sections import (
    container_options,
    deploy_section,
    extensions,
    hooks,
    mounts,
    networks,
    payloads,
    ports,
)
from shoal.compose.sections.extensions import READINESS
from shoal.compose.syntax.long_form import LongFile, LongService
from shoal.compose.syntax.merging import conditions
from shoal.compose.syntax.node import Node


@dataclass(frozen=True)
class Service:
    """A service of a stack has its own name, a spec to post, and dependencies by name."""

    name: str
    spec: ServiceSpec
    depends_on: Mapping[str, Dependency]
    node: Node
    profiles: tuple[str, ...] = ()
    written: ServiceSpec | None = None
    """A step's spec is a job's; this is the spec as its file has it."""
    resolve: str = ""
    """When its tag is resolved to a digest, if its `pull_policy` says so: always or never."""
    starts_again: bool = False
    """It has no restart policy, and a deployment starts it again if it has ended, as `compose up` does."""
    host_paths: tuple[str, ...] = ()
    """Compose would create these sources of its bind mounts if they were missing."""
    restart_unset: bool = False
    """Its file names no restart policy. The spec has no restarts, but a running service may keep its own."""

    @property
    def is_step(self) -> bool:
        """This is true if others wait for the service to complete."""
        return self.written is not None

    @property
    def image(self) -> str:
        """The file names this image."""
        return (self.spec.labels or {})[IMAGE]

    def ordered(self) -> "Service":
        """Return the service with its dependencies in its label, unless the file has written that label."""
        labels = {**label(self.depends_on.values()), **(self.spec.labels or {})}
        return replace(self, spec=msgspec.structs.replace(self.spec, labels=labels))


def payloads_of(service: Service) -> set[tuple[str, str]]:
    """Return the kinds and names of the secrets and configs that a service mounts."""
    container = service.spec.task_template.container_spec or ContainerSpec()
    secrets = {("secret", each.secret_name) for each in container.secrets or ()}
    return secrets | {("config", each.config_name) for each in container.configs or ()}


def spec(name: str, given: LongService, stack: LongFile, namespace: Namespace) -> ServiceSpec:
    """Return the spec of a service; `stack` is the whole file, which it refers to. Raises InvalidArgument."""
    given = extensions.with_secret_names(given, stack.get("secrets", {}), namespace)
    deploy = given.get("deploy", {})
    image = given.get("image", "")
    published = given.get("ports", [])
    labels = {
        **ports.address_labels(published),
        **container_options.labels(given),
        **hooks.labels(given),
        **_readiness(given),
        **deploy.get("labels", {}),
    }
    log = given.get("logging")
    return ServiceSpec(
        name=namespace.scope(name),
        labels={**namespace.labels(extensions.merged(given, labels)), IMAGE: image},
        task_template=TaskSpec(
            container_spec=_container(given, stack, namespace),
            resources=deploy_section.resources(deploy.get("resources", {})),
            restart_policy=deploy_section.restart(deploy.get("restart_policy"), given.get("restart", "")),
            placement=deploy_section.placement(deploy.get("placement", {})),
            networks=networks.attachments(
                given.get("networks", {}), stack.get("networks", {}), namespace, name
            ),
            log_driver=None
            if log is None
            else DriverConfig(name=log.get("driver", ""), options=log.get("options")),
        ),
        mode=deploy_section.mode(deploy),
        update_config=deploy_section.update(deploy.get("update_config")),
        rollback_config=deploy_section.update(deploy.get("rollback_config")),
        endpoint_spec=EndpointSpec(
            mode=deploy.get("endpoint_mode", "").lower(), ports=ports.specs(published) or None
        ),
    )


def depends_on(given: LongService) -> dict[str, Dependency]:
    """Return a service's dependencies by name, with their conditions."""
    waits = conditions(given.get("depends_on", []))
    return {name: Dependency(name, **waits[name]) for name in sorted(waits)}


def _container(given: LongService, stack: LongFile, namespace: Namespace) -> ContainerSpec:
    added, dropped = _capabilities(given)
    return ContainerSpec(
        image=whole_name(given.get("image", "")),
        labels=namespace.labels(given.get("labels")),
        command=given.get("entrypoint"),
        args=given.get("command"),
        hostname=given.get("hostname", ""),
        env=_environment(given.get("environment", {})),
        dir=given.get("working_dir", ""),
        user=given.get("user", ""),
        groups=given.get("group_add"),
        privileges=_privileges(given),
        tty=given.get("tty", False),
        open_stdin=given.get("stdin_open", False),
        read_only=given.get("read_only", False),
        mounts=_mounts(given, stack, namespace),
        stop_signal=given.get("stop_signal", ""),
        stop_grace_period=duration(given["stop_grace_period"]) if "stop_grace_period" in given else None,
        healthcheck=_health(given),
        hosts=[" ".join(reversed(host.split(":", 1))) for host in given.get("extra_hosts", ())] or None,
        dns_config=_dns(given),
        secrets=_secrets(given, stack, namespace),
        configs=_configs(given, stack, namespace),
        oom_score_adj=given.get("oom_score_adj", 0),
        isolation=given.get("isolation", ""),
        init=given.get("init"),
        sysctls=given.get("sysctls"),
        capability_add=added,
        capability_drop=dropped,
        ulimits=_ulimits(given.get("ulimits", {})),
    )


def _readiness(given: LongService) -> dict[str, str]:
    """The check that decides about connections; Compose leaves keys with `x-` alone."""
    check = given.get(READINESS, {})
    if not isinstance(check, dict):
        raise InvalidArgument(f"{READINESS}: write a mapping such as {{http: 8080/ready}}")
    return {READY + name: str(value) for name, value in check.items()}


def _environment(variables: Mapping[str, str | None]) -> list[str] | None:
    return sorted(name if value is None else f"{name}={value}" for name, value in variables.items()) or None


def _mounts(given: LongService, stack: LongFile, namespace: Namespace) -> list[Mount] | None:
    volumes = stack.get("volumes", {})
    listed = [mounts.spec(mount, volumes, namespace) for mount in given.get("volumes", ())]
    return [*listed, *map(mounts.tmpfs, given.get("tmpfs", ()))] or None


def _dns(given: LongService) -> DNSConfig | None:
    """What is no address is left out, as docker leaves it out."""
    if not any(key in given for key in ("dns", "dns_search", "dns_opt")):
        return None
    servers = [server for server in given.get("dns", ()) if is_ip(server)]
    return DNSConfig(
        nameservers=servers or None, search=given.get("dns_search"), options=given.get("dns_opt")
    )


def _health(service: LongService) -> HealthConfig | None:
    if (given := service.get("healthcheck")) is None:
        return None
    if given.get("disable"):
        if "test" in given:
            raise InvalidArgument("test and disable can't be set both")
        return HealthConfig(test=["NONE"])
    return HealthConfig(
        test=given.get("test"),
        interval=duration(given.get("interval", "0")),
        timeout=duration(given.get("timeout", "0")),
        start_period=duration(given.get("start_period", "0")),
        start_interval=duration(given.get("start_interval", "0")),
        retries=given.get("retries", 0),
    )


def _secrets(given: LongService, stack: LongFile, namespace: Namespace) -> list[SecretReference] | None:
    files = payloads.references(given.get("secrets", []), stack.get("secrets", {}), namespace, "secret")
    return [SecretReference(file=file, secret_name=name) for name, file in files] or None


def _configs(given: LongService, stack: LongFile, namespace: Namespace) -> list[ConfigReference] | None:
    files = payloads.references(given.get("configs", []), stack.get("configs", {}), namespace, "config")
    return [ConfigReference(file=file, config_name=name) for name, file in files] or None


def _privileges(given: LongService) -> Privileges:
    """Return the security options. As by docker, they are sent even if empty, and so `inspect` shows them."""
    credentials = given.get("credential_spec")
    return Privileges(
        credential_spec=CredentialSpec(**credentials) if credentials else None, **given.get("privileges", {})
    )


def _ulimits(given: Mapping[str, int | dict[str, int]]) -> list[Ulimit] | None:
    both = {
        name: each if isinstance(each, dict) else {"soft": each, "hard": each} for name, each in given.items()
    }
    return [
        Ulimit(name=name, soft=both[name]["soft"], hard=both[name]["hard"]) for name in sorted(both)
    ] or None


def _capabilities(given: LongService) -> tuple[list[str] | None, list[str] | None]:
    """What is added and dropped, under full names; what is added is not dropped."""
    added, dropped = (
        {_capability(name) for name in given.get(key, ()) if name.strip()} for key in ("cap_add", "cap_drop")
    )
    added = {"ALL"} if "ALL" in added else added
    dropped = {"ALL"} if "ALL" in dropped else dropped
    return sorted(added) or None, sorted(dropped - added) or None


def _capability(name: str) -> str:
    name = name.strip().upper()
    return name if name == "ALL" or name.startswith("CAP_") else f"CAP_{name}"
