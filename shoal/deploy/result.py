"""`--json` prints a deployment's result. Its keys and statuses are stable (docs/reference/deployments.md)."""

from enum import Enum

import msgspec

from shoal.client.answers import AddressJson


class Status(Enum):
    """A deployment ends in one of these ways."""

    DEPLOYED = "deployed"
    UNCHANGED = "unchanged"
    PLANNED = "planned"
    FAILED = "failed"
    ROLLED_BACK = "rolled-back"
    CANARY = "canary"
    INTERRUPTED = "interrupted"
    STARTED = "started"
    """The command has not waited for the end."""

    @property
    def exit_code(self) -> int:
        """Return the command's exit code."""
        return {Status.FAILED: 1, Status.ROLLED_BACK: 3, Status.CANARY: 4, Status.INTERRUPTED: 130}.get(
            self, 0
        )


class Planned(msgspec.Struct, rename="pascal"):
    """The plan has this action for a service: create, update, remove or keep."""

    name: str
    action: str
    image: str = ""


class Failure(msgspec.Struct, rename="pascal"):
    """A service's task has failed on this node, and `log` has its last lines."""

    service: str
    task: str
    node: str
    error: str
    log: list[str]


class Result(msgspec.Struct, rename="pascal"):
    """A result is filled in as the deployment goes on, so that a failed one says how far it came."""

    status: Status = Status.FAILED
    stack: str = ""
    error: str = ""
    services: list[Planned] = []
    plan: list[str] = []
    notes: list[str] = []
    addresses: list[AddressJson] = []
    warnings: list[str] = []
    failures: list[Failure] = []
    next: list[str] = []
    """These commands end the wait of a canary."""
    release: int = 0
    """The deployment has this number among the stack's releases; 0: it has none."""
    kept: list[str] = []
    """The rollback has left these services on the new version."""
    unchecked: list[str] = []
    """Nothing has checked what these services answer at their published ports."""
