"""Note the inputs of a project's services, and of the secrets and configs that they use."""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from cluster.objects.stacks.inputs import SHELL, Input, InputKind
from shoal.compose.compose_file import ComposeFiles
from shoal.compose.project.inputs.noted import Inputs, place_of
from shoal.compose.project.inputs.variables import by_variable, variable_uses
from shoal.compose.syntax.long_form import LongPayload, LongService, PayloadPart
from shoal.compose.syntax.node import Node
from shoal.compose.syntax.reading import X_SHOAL


def payload_keys(service: LongService, part: PayloadPart) -> Iterator[str]:
    """Yield the words by which a service may name secrets or configs."""
    yield from (reference.get("source", "") for reference in service.get(part, ()))
    if part == "secrets":
        labels = service.get("deploy", {}).get("labels", {})
        for text in (*service.get(X_SHOAL, {}).values(), *labels.values()):
            yield from re.split(r"[\s,=]+", text or "")


def note_services(files: ComposeFiles, stack: str, inputs: Inputs, incomplete: Mapping[str, str]) -> None:
    """Note the services' variables, secrets and configs. One without content refers to the deployed one."""
    deployed: dict[tuple[PayloadPart, str], str] = {}
    for service_key, service in files.config["services"].items():
        uses = variable_uses(files.at("services", service_key), inputs, incomplete)
        mounted = {each.get("source", "") for each in service.get("volumes", ())}
        for key in sorted(mounted & files.config["volumes"].keys()):
            uses += variable_uses(files.at("volumes", key), inputs, incomplete, "volumes")
        for key in sorted(files.config["networks"].keys() & (service.get("networks") or ["default"])):
            uses += variable_uses(files.at("networks", key), inputs, incomplete, "networks")
        for part in ("secrets", "configs"):
            for key in sorted(files.config[part].keys() & payload_keys(service, part)):
                payload, node = files.config[part][key], files.at(part, key)
                name = payload.get("name") or f"{stack}_{key}"
                target = f"{part.removesuffix('s')}:{name}"
                references = (each for each in service.get(part, ()) if each.get("source") == key)
                without_mode = [each.get("target") or key for each in references if "mode" not in each]
                if content := _content(payload, node, without_mode, inputs):
                    inputs.add(service_key, replace(content, target=target))
                if content and content.missing and inputs.running:
                    deployed[part, key] = name
                else:
                    uses += variable_uses(node, inputs, incomplete, target)
        for variable in by_variable(uses):
            inputs.add(service_key, variable)
    for (kept_part, key), name in deployed.items():
        files.config[kept_part][key] = {"external": True, "name": name}


def _content(payload: LongPayload, node: Node, targets: list[str], inputs: Inputs) -> Input | None:
    """Return the file or variable that has the content of a secret or config; None if neither has."""
    if payload.get("external") or "driver" in payload:
        return None
    modified = 0
    if "file" in payload:
        file = Path(payload["file"])
        name, source, missing = inputs.name_of(file), inputs.source_of(file), not os.path.lexists(file)
        modified = int(file.stat().st_mtime) if os.path.isfile(file) else 0
    elif "environment" in node.items:
        name = str(node.items["environment"].value)
        source, missing = inputs.variable_sources.get(name, SHELL), "content" not in payload
    else:
        return None
    feeds = dict.fromkeys(targets, () if missing else (source,))
    return Input(
        kind=InputKind.CONTENT,
        name=name,
        place=place_of(node),
        missing=missing,
        feeds={**feeds},
        modified=modified,
    )
