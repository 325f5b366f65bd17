"""An environment shares no data with another by accident: what is its own has its name."""

import dataclasses
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from cluster.extensions.options import NAMESPACE
from cluster.extensions.storage.data import SHARED
from cluster.spec import NetworkAttachmentConfig
from shoal.compose.project.environments import Environment
from shoal.compose.project.translation import Translation
from shoal.compose.sections.services import Service
from shoal.compose.stack import Stack
from shoal.compose.syntax.long_form import LongMount, LongService
from shoal.compose.syntax.merging import PARTS
from shoal.compose.syntax.node import Node
from shoal.compose.syntax.reading import X_SHOAL

_OF_THE_SYSTEM = ("/dev", "/proc", "/run", "/sys", "/var/run", "/var/log", "/tmp", "/etc")  # noqa: S108


def check_own(work: Translation, environment: Environment) -> None:
    """Refuse what the stack makes or writes, unless that is named after the environment. Warn of the rest."""
    if environment.is_production:
        return
    for part in PARTS[1:]:
        for key, given in work.config[part].items():
            node = work.files.at(part, key).items.get("name")
            if (
                node is not None
                and not given.get("external")
                and not environment.owns(given.get("name", environment.name))
            ):
                work.refuse(
                    node,
                    f"other environments could share this {part[:-1]}, because it is not named after "
                    f"{environment.name}: leave `name` out, or write `${{COMPOSE_PROJECT_NAME}}_{key}` in "
                    "its override file",
                )
    for each in _outside(work):
        if environment.owns(each.name):
            continue
        subject = f"{each.kind} {each.name}"
        text = f"other environments may share {subject}, which is not named after {environment.name}"
        if each.name.startswith(f"{environment.project}_"):
            work.refuse(
                each.node,
                f"{subject} seems from its name to belong to production: use a separate one for environment "
                f"{environment.name}",
            )
        elif each.written:
            work.refuse(
                each.node,
                f"{text}. Use a separate one for this environment, mount it read-only, or list it in "
                "`x-shoal: {data: {shared: …}}`",
            )
        else:
            names = (
                ". On that network, this environment's services are reachable only as "
                f"{environment.stack}_SERVICE"
            )
            work.warn(each.node, text + names * each.kind.endswith("network"))


def without_common_names(stack: Stack, environment: Environment) -> Stack:
    """Return the stack without the aliases on external networks that production has there, too."""

    def own(attachment: NetworkAttachmentConfig) -> NetworkAttachmentConfig:
        if attachment.target not in stack.outside_networks or environment.owns(attachment.target):
            return attachment
        return replace(attachment, aliases=list(filter(environment.owns, attachment.aliases or ())) or None)

    def renamed(service: Service) -> Service:
        template = service.spec.task_template
        if not template.networks:
            return service
        template = replace(template, networks=list(map(own, template.networks)))
        return dataclasses.replace(service, spec=replace(service.spec, task_template=template))

    return dataclasses.replace(stack, services=tuple(map(renamed, stack.services)))


class _Outside(NamedTuple):
    """This holds data or passwords, and is not the stack's. `written`: and no file calls it shared."""

    node: Node
    kind: str
    name: str
    written: bool = False


def _outside(work: Translation) -> Iterator[_Outside]:
    mounts = [
        (each, _writes(service, each))
        for service in work.services.values()
        for each in service.get("volumes", ())
    ]
    written = {mount.get("source") for mount, writes in mounts if writes and mount["type"] != "bind"}
    for part in ("networks", "volumes", "secrets"):
        for key, given in work.config[part].items():
            node, writes = work.files.at(part, key), part == "volumes" and key in written
            if given.get("external"):
                yield _Outside(node, f"the external {part[:-1]}", given.get("name", key), writes)
            elif (device := node.items.get("driver_opts", node).items.get("device")) is not None:
                if "/" in str(device.value):
                    yield _Outside(device, "the device", str(device.value), writes)
            elif (file := node.items.get("file")) is not None:
                yield _Outside(file, "the secret in", str(file.value))
    for mount, writes in mounts:
        source = mount.get("source", "")
        of_node = mount["type"] == "bind" and source.startswith("/")
        if writes and of_node and not any(map(Path(source).is_relative_to, _OF_THE_SYSTEM)):
            yield _Outside(mount["place"], "the node's folder", source, written=True)


def _writes(service: LongService, mount: LongMount) -> bool:
    label = service.get("deploy", {}).get("labels", {}).get(SHARED.label)
    shared = (service.get(X_SHOAL, {}).get(SHARED.label.removeprefix(NAMESPACE)) or label or "").split(",")
    names = {mount.get("source", ""), mount["target"]}
    return not mount.get("read_only") and names.isdisjoint(each.strip() for each in shared if each)
