"""A client reports the inputs of its Compose files, and the managers answer what becomes of missing ones."""

import msgspec

from cluster.objects.stacks.inputs import Input

ALLOW_UNSET = "--allow-unset-variables"
DROP_INPUT = "--drop-input"


class InputReport(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True):
    """The `Services`, by their full names, have these inputs, and all of them have the `Shared` ones.

    `Checkout` identifies the client's folder. The user means to go without the inputs named in `Dropped`,
    and with `AllowUnset` without any variable. Advice names `EnvSet` as the command that sets a value.
    The files make secrets of the `SecretVariables`. A preview `InheritsFrom` the kept values of that stack.
    """

    checkout: str = ""
    services: dict[str, list[Input]] = {}
    shared: list[Input] = []
    dropped: list[str] = []
    allow_unset: bool = False
    env_set: str = "shoal env set"
    secret_variables: list[str] = []
    inherits_from: str = ""

    @property
    def size(self) -> int:
        """So many inputs are reported."""
        return len(self.shared) + sum(map(len, self.services.values()))


class InputVerdict(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """`Notes` say what is kept, and `Warnings` what is given up.

    The secrets and configs in `KeptObjects` stay in use, although the client has not sent them.
    `KeptNotes` are those of `Notes` by which nothing changes."""

    notes: list[str] = []
    warnings: list[str] = []
    kept_objects: list[str] = []
    kept_notes: list[str] = []
