"""The API shows and switches a stack's maintenance."""

import msgspec


class WantedMaintenance(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """`Message` is plain text for the stack's visitors."""

    enabled: bool
    message: str = ""


class MaintenanceState(msgspec.Struct, frozen=True, rename="pascal"):
    """While `Enabled`, the stack's routes answer 503. `Warnings` say what still reaches its services."""

    enabled: bool = False
    message: str = ""
    user: str = ""
    since: str = ""
    warnings: list[str] = []
