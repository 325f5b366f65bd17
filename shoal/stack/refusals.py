"""What the managers refuse of a stack is told with its file and line."""

from collections.abc import Sequence

from cluster.api.deployments import Refusal
from shoal.cli.typed_command import shoal_line
from shoal.client.answers import NetworkJson, VolumesJson
from shoal.client.engine.requests import Engine
from shoal.compose.sections.networks import PREDEFINED
from shoal.compose.stack import Stack
from shoal.compose.steps import explained
from shoal.compose.syntax.node import ComposeError


def check_refusals(stack: Stack, refusals: Sequence[Refusal]) -> None:
    """Raise ComposeError for the refusals of objects that the files have."""
    places = {
        **{("network", name): node for name, node in stack.places.items()},
        **{("secret", payload.name): payload.node for payload in stack.secrets},
        **{("config", payload.name): payload.node for payload in stack.configs},
        **{("service", service.spec.name): service.node for service in stack.services},
    }
    wrong = [
        ComposeError(place, explained(stack.services, each))
        for each in refusals
        if (place := places.get((each.kind, each.name)))
    ]
    if wrong:
        raise ComposeError.of(wrong)


def check_networks(engine: Engine, stack: Stack) -> None:
    """Raise ComposeError for the external networks that the cluster does not have."""
    wrong = []
    for name, node in stack.outside_networks.items():
        if name in PREDEFINED:
            continue
        listed: list[NetworkJson] = engine.get("/networks", filters={"name": [name]})
        scopes = [each["Scope"] for each in listed if each["Name"] == name]
        if "swarm" in scopes:
            continue
        if scopes:
            fault = f"it is not in the right scope: {scopes[0]} instead of swarm"
        else:
            creation = shoal_line("network", "create", "-d", "overlay", name)
            fault = f"could not be found: create it with `{creation}`"
        wrong.append(ComposeError(node, f"network {name!r} is declared as external, but {fault}"))
    if wrong:
        raise ComposeError.of(wrong)


def has_volume(engine: Engine, name: str) -> bool:
    """Return whether the engine lists a volume of exactly this name."""
    answer: VolumesJson | None = engine.get("/volumes", filters={"name": [name]})
    return any(volume["Name"] == name for volume in (answer or {}).get("Volumes") or ())
