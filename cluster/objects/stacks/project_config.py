"""Releases up to 0.3.0 keep a stack's project and environment in the labels of a config. Pure."""

import base64
from collections.abc import Mapping

from cluster.objects.stacks.project import ProjectIdentity
from cluster.spec import ConfigSpec
from cluster.values.stack_label import STACK

RECORD = "shoal.project"
MARKS, ORIGIN, ENVIRONMENT = "project.marks", "project.origin", "project.environment"
LEFT = "project.left"
"""A removed stack has left data. The label has its services, as `NAME=IMAGE`."""
_CONTENT = b"The labels tell `shoal deploy` which project this stack is.\n"


def config_name(stack: str) -> str:
    """Return the name of a stack's project config."""
    return f"{stack}_{RECORD}"


def identity_in(labels: Mapping[str, str]) -> ProjectIdentity:
    """Return the identity that a project config's labels record."""
    pairs = (each.partition("=") for each in labels.get(LEFT, "").split())
    return ProjectIdentity(
        marks=tuple(labels.get(MARKS, "").split()),
        origin=labels.get(ORIGIN, ""),
        removed_services={name: image for name, _, image in pairs} if LEFT in labels else None,
    )


def environment_in(labels: Mapping[str, str]) -> str:
    """Return the environment that a project config's labels record, or ""."""
    return labels.get(ENVIRONMENT, "")


def config_spec(stack: str, identity: ProjectIdentity, environment: str) -> ConfigSpec:
    """Return the config as a client of 0.3.0 would write it."""
    labels = {STACK: stack, MARKS: " ".join(identity.marks), ORIGIN: identity.origin}
    if environment:
        labels[ENVIRONMENT] = environment
    if identity.removed_services is not None:
        labels[LEFT] = " ".join(f"{name}={image}" for name, image in identity.removed_services.items())
    return ConfigSpec(name=config_name(stack), labels=labels, data=base64.b64encode(_CONTENT).decode())
