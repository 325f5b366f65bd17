"""A stack's restore brings back what the backup remembered of it, together with its services. Pure."""

import base64

import msgspec
from msgspec.structs import replace

from cluster.api.deployments import WantedStack
from cluster.errors import InvalidArgument
from cluster.objects import Stack
from manager.stacks.records import read_stack, write_stack
from manager.store import Transaction


def packed(saved: Stack) -> str:
    """Return a backup's stack for `WantedStack.remembered`. Variables go by their own, audited route, and the
    expiry as in any deployment."""
    carried = replace(saved, variables={}, removed_images={}, removed_specs={}, stopped_at={}, expiry=None)
    return base64.b64encode(msgspec.msgpack.encode(carried)).decode()


def restore_remembered(tx: Transaction, name: str, wanted: WantedStack) -> None:
    """Write what a restore carries of its stack. Raises InvalidArgument."""
    if not wanted.remembered:
        return
    if not wanted.backup:
        raise InvalidArgument(
            "the field Remembered is only for a restore: set Backup too, or omit Remembered"
        )
    try:
        saved = msgspec.msgpack.decode(base64.b64decode(wanted.remembered), type=Stack)
    except (ValueError, msgspec.DecodeError) as error:
        raise InvalidArgument(
            f"the field Remembered is not a valid stack record from a backup: {error}"
        ) from error
    write_stack(tx, _restored(read_stack(tx, name), saved))


def _restored(present: Stack, saved: Stack) -> Stack:
    """A stack that has a project keeps it, as the project may have moved since the backup."""
    owned = present if present.project.origin or not saved.project.marks else saved
    return replace(
        present,
        project=replace(owned.project, removed_services=None),
        environment=owned.environment,
        secret_variables=tuple(sorted({*present.secret_variables, *saved.secret_variables})),
        inputs=present.inputs | saved.inputs,
    )
