"""A one-off is a task that runs one command with a service's settings, for a client that is attached to it.

It has its service's id, so that rights and network policies are the service's, but it is none of its
tasks: no slot has it, nothing replaces it, and it gets no traffic. Its node starts it when the client has
attached, and stops it when the client has been gone for `RUN_TIMEOUT`.
"""

from collections.abc import Iterable
from typing import Annotated, Literal

import msgspec

from cluster.rbac import Caller, UserRole
from cluster.seams import SECOND

RUN_TIMEOUT = 60 * SECOND
"""A one-off waits so long for a node and for its client, and stays so long after its end."""
HIDDEN = "(hidden: another user's one-off)"
"""Others see this in the place of a one-off's arguments and values."""
_Cells = Annotated[int, msgspec.Meta(ge=0, lt=1 << 16)]


class RunRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """A request says how a one-off differs from its service. `Slot` is the replica whose volumes it gets."""

    command: tuple[str, ...] = ()
    entrypoint: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    tty: bool = False
    height: _Cells = 0
    width: _Cells = 0
    slot: int = 1
    no_volumes: bool = False
    rehearsal: bool = False
    """The one-off has no network and none of the service's writable mounts, so a load can be tried in it."""
    for_restore: bool = False
    """A restore sets a login in the volumes that it holds. Only an admin may ask for this."""
    image: str = ""
    """This image replaces the service's. Only a user who may deploy it to the service may ask for that."""
    upgrade: Literal["", "old", "new"] = ""
    """With `ForRestore`, the one-off is this server of the database that the restore upgrades."""


def may_watch(caller: Caller, user: str | None) -> bool:
    """Tell whether the caller may see the arguments, variables and output of this user's one-off. Admins may,
    as they are root on its node."""
    return caller.may(UserRole.ADMIN) or caller.name == user


def without_values(variables: Iterable[str]) -> list[str]:
    """Return a one-off's variables as others see them."""
    return [f"{text.partition('=')[0]}={HIDDEN}" for text in variables]
