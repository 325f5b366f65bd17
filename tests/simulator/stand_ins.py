"""What the real code does with keys, sockets, programs and the kernel, replaced while a simulation runs."""

import gc
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from manager.acme import controller
from manager.ca import authority, rotation
from manager.dispatcher import registration
from manager.dispatcher.relay import relays
from manager.rpc import peers, relay
from manager.rpc.storage import live_migration, replicated_volumes
from manager.store import store
from shoal.daemon.agent import volume_port
from shoal.daemon.manager import client
from tests.fakes.drbd import seam
from tests.simulator import door, folders, http, runtime, streams
from tests.simulator.loop import PROCESS
from tests.simulator.root_ca import Roots
from tests.simulator.story import Story, StoryHandler
from worker.replicated_volumes import disk, freezer, local, point_in_time, receiver, sender, volumes
from worker.replicated_volumes import live_migration as memory
from worker.replicated_volumes.copying import rsync, snapshot, stamps


def _nothing(*_: object) -> None:
    pass


@contextmanager
def simulated(story: Story, many: int = relays.MANY, entry: int = 0) -> Iterator[None]:
    """many: nodes, from which on managers share the sessions. entry: objects in one entry."""
    roots = Roots()
    replaced: list[tuple[Any, str, Any]] = [
        (authority, "create_root_ca", roots.create),
        (authority, "issue_certificate", roots.sign),
        (rotation, "create_root_ca", roots.create),
        (rotation, "cross_sign", roots.cross_sign),
        (registration, "issuer_among", roots.issuer_among),
        (peers, "peer_of_der", http.peer_of_der),
        (relay, "peer_of_der", http.peer_of_der),
        (relays, "MANY", many),
        (store, "MANY", entry or store.MANY),
        (store, "FEW", entry or store.FEW),
        (controller, "renewal", door.renewal),
        (client, "posting", streams.posting),
        (replicated_volumes, "connected", http.connected),
        (live_migration, "connected", http.connected),
        (volume_port, "connected", http.connected),
        (rsync, "give", streams.give),
        (rsync, "take", streams.take),
        *((module, "pipe", folders.btrfs) for module in (sender, receiver)),
        *((module, "find_program", str) for module in (sender, receiver)),
        (local, "Contents", lambda data: data.parent),
        (disk, "lacking", folders.lacking),
        (stamps, "of", lambda *_: {}),
        (freezer, "_freeze", runtime.freeze),
        (freezer, "_frozen", runtime.frozen),
        (freezer, "thaw", runtime.thaw),
        (volumes, "spare", lambda root: 1 << 40),
        (point_in_time, "sync_file_system", _nothing),
        (snapshot, "possible", folders.has_reflinks),
        (snapshot, "make", folders.make_reflinks),
        (snapshot, "_clear", _nothing),
        (memory, "give", streams.give),
        (memory, "take", streams.take),
        (memory, "metadata_of", runtime.metadata_of),
        (memory, "thaw", runtime.thaw),
        (memory, "_check_programs", _nothing),
        *seam.stand_ins(lambda: PROCESS.get().machine.kernel),
    ]
    before = [(module, name, getattr(module, name)) for module, name, _ in replaced]
    logger = logging.getLogger("shoal")
    level, propagate = logger.level, logger.propagate
    handler = StoryHandler(story)
    logger.propagate = False
    if story.verbose:
        logger.setLevel(logging.INFO)
        logger.addHandler(handler)
    else:
        logger.setLevel(logging.CRITICAL + 1)
    collects = gc.isenabled()
    gc.disable()  # what a collector ends, and when, must not depend on what ran before
    for module, name, value in replaced:
        setattr(module, name, value)
    try:
        yield
    finally:
        for module, name, value in before:
            setattr(module, name, value)
        logger.removeHandler(handler)
        logger.setLevel(level)
        logger.propagate = propagate
        if collects:
            gc.enable()
