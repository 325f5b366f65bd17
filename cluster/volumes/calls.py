"""These are the calls that a node makes to the managers about volumes: POST /following/{node_id}/PATH."""

from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

import msgspec

from cluster.extensions.live_migration import Pair, Standing
from cluster.volumes import backup, catalog, leases, moves, replicated, sync

Request = TypeVar("Request", bound=msgspec.Struct)
Reply = TypeVar("Reply")


class Recorded(msgspec.Struct, frozen=True):
    """The managers have recorded what the node said."""


class Transport(Protocol):
    """A transport carries calls to the managers."""

    async def ask(
        self, path: str, request: msgspec.Struct, kind: type[Reply], *, patient: bool = True
    ) -> Reply:
        """Ask the managers. Raises ShoalError; if `patient`, only after waiting for a new leader."""


@dataclass(frozen=True)
class Call(Generic[Request, Reply]):
    """A call ties a path to the types of its request and reply, for the node and for the manager."""

    path: str
    request: type[Request]
    reply: type[Reply]

    async def __call__(self, managers: Transport, request: Request, *, patient: bool = True) -> Reply:
        """Make the call; see `Transport.ask`."""
        return await managers.ask(self.path, request, self.reply, patient=patient)


# For a task or a container.
FIND = Call("/find", replicated.Use, replicated.Answer)
TAKE = Call("/take", replicated.Use, replicated.Answer)
MOUNT = Call("/mount", replicated.Mounting, replicated.Mounted)
STORAGE = Call("/storage", replicated.Named, replicated.Storage)
MOVING = Call("/moving", Pair, Standing)
ARRIVED = Call("/arrived", Pair, Recorded)

# As the owner.
LEASE = Call("/lease", leases.LeaseRequest, leases.Leases)
ALLOW = Call("/allow", replicated.Peer, replicated.Allowed)
DISOWN = Call("/disown", replicated.Disown, Recorded)

# About its replicas.
ASSIGNMENTS = Call("/duties", replicated.Ask, replicated.CopyAssignments)
VERDICT = Call("/verdict", replicated.Named, replicated.Verdict)
COPIED = Call("/copied", replicated.Copied, Recorded)
FAILED = Call("/failed", replicated.CopyError, Recorded)
RELEASE = Call("/release", leases.Release, Recorded)
VACATE = Call("/vacate", replicated.Named, Recorded)
GONE = Call("/gone", replicated.Named, Recorded)
SYNC = Call("/sync", sync.Report, sync.Order)

# About a local volume that moves.
MOVED = Call("/moved", moves.MoveReport, Recorded)

# About a stack that was removed with its volumes.
LEFTOVERS = Call("/leftovers", catalog.Leftovers, catalog.Doomed)

# For a user.
STATUS = Call("/status", replicated.Named, replicated.Status)
COPY_MARKS = Call("/copy-marks", backup.RestoredCopy, backup.CopyMarks)
SURVEY = Call("/survey", replicated.Named, backup.Survey)
LOCATE = Call("/locate", replicated.Locate, replicated.Located)
REPLACE = Call("/replace", replicated.Replace, replicated.Replaced)
REFILL = Call("/refill", sync.Refill, sync.Refilling)
REMOVE = Call("/remove", replicated.Named, Recorded)
CLAIMED = Call("/claimed", replicated.Named, catalog.Claimed)
REMOVED = Call("/removed", catalog.Removed, Recorded)
