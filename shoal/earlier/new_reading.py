"""A deployment asks before today's reading of its files swaps a volume, drops encryption or adds
privileges."""

import sys

import click

from cluster.errors import Conflict
from shoal.cli.forms import flag
from shoal.cli.output import eprint
from shoal.client.engine.requests import Engine
from shoal.compose.stack import Stack
from shoal.earlier.compose.risks import FLAG

new_reading_option = flag(
    FLAG, "Go on although the files now mean another volume, no encryption or more privileges for a service"
)
CAUSE = "an older version of Shoal read these files differently"


def risks(engine: Engine, stack: Stack) -> list[str]:
    """Return what a deployment would do to the running services because the files are read otherwise now."""
    if stack.readings is None:
        return []
    services = engine.get("/services", filters=stack.namespace.filter)
    deployed = {service.spec.name for service in stack.services}
    services = [each for each in services or () if each["Spec"]["Name"] in deployed]
    return stack.readings.risks(services, engine.get("/networks") or ()) if services else []


def confirm(engine: Engine, stack: Stack, allowed: bool) -> None:
    """Name the risks, and ask unless they are `allowed`. Raises Conflict where nobody can be asked."""
    dangers = risks(engine, stack)
    if dangers and not allowed and not sys.stdin.isatty():
        raise Conflict("\n".join([*dangers, f"nothing was changed: {CAUSE}. Correct them, or add {FLAG}"]))
    for sentence in dangers:
        eprint(f"warning: {sentence}")
    if dangers and not allowed:
        question = f"{CAUSE[0].upper()}{CAUSE[1:]}. Deploy them as they are read now?"
        click.confirm(question, abort=True, err=True)
