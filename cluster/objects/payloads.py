"""Containers get secrets and configs as files, and variables by way of Compose files."""

from typing import ClassVar

from cluster.objects.base import StoreObject
from cluster.spec import ConfigSpec, SecretSpec


class Secret(StoreObject, frozen=True):
    """A secret holds confidential data that services give to their containers."""

    kind: ClassVar[str] = "secret"
    spec: SecretSpec = SecretSpec()


class Config(StoreObject, frozen=True):
    """A config holds non-confidential data that services give to their containers."""

    kind: ClassVar[str] = "config"
    spec: ConfigSpec = ConfigSpec()


class Variables(StoreObject, frozen=True):
    """Format 4 keeps `Stack.variables` in this object. The id is the stack's name."""

    kind: ClassVar[str] = "variables"
    values: dict[str, str] = {}
    marks: tuple[str, ...] = ()
    """A client knows by these which repository has set the values."""

    @property
    def stack(self) -> str:
        """Return the stack's name."""
        return self.id
