"""In 0.2.0, the client checked and wrote a stack's project config through a `Record`."""

import dataclasses
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from cluster.api.stacks.checkout import Checkout, Purpose
from cluster.api.stacks.identity import judge
from shoal.client.answers import ServiceJson
from shoal.client.engine.requests import Engine
from shoal.client.stacks.namespace import Namespace
from shoal.deploy.checkout import ownership
from shoal.deploy.identity import Origin
from shoal.earlier import project_config


class Record:
    """The record says which project a stack was deployed from."""

    def __init__(self, engine: Engine, namespace: Namespace, origin: Origin) -> None:
        self._engine, self._stack = engine, namespace.name
        self._checkout = Checkout(marks=origin.marks, origin=origin.name, former_marks=origin.former_marks)

    def check(self, wanted: Mapping[str, str], services: Sequence[ServiceJson]) -> None:
        """Raise Conflict if these services are another project's. `wanted` has the images by service."""
        stored = project_config.holding(self._engine, self._stack)
        stack = dataclasses.replace(stored, running=project_config.images(self._stack, services))
        ownership.check(judge(replace(self._checkout, services=dict(wanted)), Purpose.DEPLOY, stack, {}))

    def write(self, *, anew: bool) -> None:
        """Add this project's marks; with `anew` they replace another project's."""
        project_config.claim(self._engine, self._stack, replace(self._checkout, take_over=anew))
