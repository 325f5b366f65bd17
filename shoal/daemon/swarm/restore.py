"""Receives a backup at POST /shoal/cluster/restore, and stages it as this node's state.

The body is a line of JSON with the options, and then the backup itself. The whole backup is checked, and the
new membership written beside the present one, before anything is replaced.
"""

import asyncio
import os
import shutil
import socket
from collections.abc import Callable
from pathlib import Path

import msgspec
from aiohttp import web

from cluster.api.restore import RestoreRequest
from cluster.errors import InvalidArgument
from cluster.protocol.membership import Membership
from cluster.protocol.messages import ManagerAddress
from cluster.seams import Clock, Random
from cluster.states import Role
from manager.backup.file import Contents
from manager.keys.locks import lock_of
from manager.raft.storage.disk import SystemDisk
from shoal.daemon.membership import MembershipStore
from shoal.daemon.swarm.requests import Addresses

_MAX_OPTIONS = 1 << 16
Prepare = Callable[["Contents"], "Contents"]
"""This changes a backup's state before a manager starts with it."""


async def receive(request: web.Request, file: Path) -> RestoreRequest:
    """Store the backup in a file that only root reads, and return its options. Raises InvalidArgument,
    OSError."""
    if not request.body_exists:
        raise InvalidArgument("the request must begin with a line of options, and the backup after it")
    try:
        line = await request.content.readuntil(b"\n")
        options = msgspec.json.decode(line[:_MAX_OPTIONS], type=RestoreRequest)
    except (msgspec.MsgspecError, ValueError, asyncio.IncompleteReadError) as error:
        raise InvalidArgument(f"the request must begin with a line of options: {error}") from error
    file.parent.mkdir(mode=0o700, exist_ok=True)
    file.touch(mode=0o600)
    with file.open("wb") as target:
        async for piece in request.content.iter_chunked(1 << 20):
            await asyncio.to_thread(target.write, piece)
    return options


def verified(file: Path, secret: str) -> Contents:
    """Verify the whole backup, and return it. Raises Unauthorized, DamagedBackup."""
    from manager.backup.reading import read_backup

    with file.open("rb") as source:
        return read_backup(source.read, secret)


def check_listening(listen: str, present: str) -> None:
    """Refuse an "ip:port" that the restored manager could not listen on. Raises InvalidArgument.

    The node listens on `present` until it leaves its cluster, so that port counts as free.
    """
    host, _, port = listen.rpartition(":")
    try:
        socket.create_server((host, 0 if present.endswith(f":{port}") else int(port))).close()
    except OSError as error:
        raise InvalidArgument(
            f"--listen-addr: can't listen on {listen} ({os.strerror(error.errno or 0)}): give an address of "
            "this machine and a free port"
        ) from error


def stage(contents: Contents, where: Addresses, root: Path, clock: Clock, random: Random) -> Membership:
    """Write everything that the restored manager needs into `root`. Raises OSError."""
    from manager.backup.restore import ManagerAddresses, restore  # with Raft's journal and the CA

    shutil.rmtree(root, ignore_errors=True)
    store = MembershipStore(root)
    root.mkdir(mode=0o700)
    place = ManagerAddresses(where.advertise, where.data_path)
    restored = restore(contents, place, store.raft, SystemDisk(), clock, random)
    store.save_identity(restored.identity, (lock_of(contents.cluster),))
    membership = Membership(
        node_id=restored.node_id,
        cluster_id=contents.cluster.id,
        role=Role.MANAGER,
        listen_address=where.listen,
        advertise_address=where.advertise,
        data_path_address=where.data_path,
        advertise_local=where.local,
        data_path_port=restored.data_path_port,
        managers=(ManagerAddress(restored.node_id, where.advertise),),
    )
    store.save(membership)
    return membership
