"""Models a DRBD 8.4 device with the options that `worker.sync_volumes.drbd` gives it.

It follows the kernel's drbd_state.c, drbd_nl.c and drbd_receiver.c. Each end of a connection notices its
loss by itself, and learns of the other's state a tick late. Reads, barriers and torn blocks are left out.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.fakes.drbd import files
from tests.fakes.drbd.files import Files
from worker.sync_volumes.programs import DrbdFailed
from worker.sync_volumes.status import Connection, Endpoint

if TYPE_CHECKING:
    from tests.fakes.drbd.kernel import Kernel

Done = Callable[[bool], None]
"""This is called when a write completes, with whether it has succeeded."""
BEHIND = ("inconsistent", "outdated")
MAX_SILENCE = 14
"""A device notices within so many ticks that its peer does not answer."""


class Device:
    """A device is a resource in one node's kernel, with its files attached."""

    def __init__(self, kernel: "Kernel", volume: str, minor: int, attached: Files) -> None:
        self.kernel, self.volume, self.minor, self.files = kernel, volume, minor, attached
        self._wire = kernel.wire
        self.primary = self.suspended = self.mounted = self.discard = False
        self.connection: Connection = "standalone"
        self.ends: tuple[Endpoint, Endpoint] | None = None
        self.secret = ""
        self.peer: Device | None = None
        self.resync = ""
        """This is `source` or `target` during a resync."""
        self.verifying = 0
        self.fails: Callable[[], bool] = lambda: False
        """This tells whether the disk fails a write."""
        self.pending: list[tuple[int, bool, Done]] = []
        """These writes are not complete. The flag says whether this node's disk has taken one."""
        self._held: list[tuple[int, Done]] = []
        self._new_id_due = self._copying = self._starved = False
        self._patience = 0
        self._shown: object = None
        if attached.was_primary:
            attached.crashed = True
            attached.bitmap |= attached.active
        attached.active.clear()
        self.peer_disk = "outdated" if attached.peer_behind else "unknown"
        self.disk = "uptodate" if attached.state == "consistent" and attached.peer_behind else attached.state
        self.changed()

    def __str__(self) -> str:
        role = ("primary" if self.primary else "secondary") + (" suspended" if self.suspended else "")
        return f"{self.connection} {role} {self.disk}/{self.peer_disk} {self.resync}".rstrip()

    def changed(self) -> None:
        """Suspend a primary that has lost all good data, store the metadata, and tell of a new state."""
        starved = self.primary and "uptodate" not in (self.disk, self.peer_disk)
        self.suspended, self._starved = self.suspended or (starved and not self._starved), starved
        if self.disk != "failed":
            kept = self.files
            kept.state = "consistent" if self.disk == "uptodate" else self.disk
            kept.peer_behind, kept.was_primary = self.peer_disk in BEHIND, self.primary
            kept.crashed = kept.crashed and not self.disk == self.peer_disk == "uptodate"
        if (shown := (str(self), bool(self.verifying))) != self._shown:
            self._shown = shown
            self.kernel.tell(self)

    # --- commands -----------------------------------------------------------------------------------------

    def connect(self, ends: tuple[Endpoint, Endpoint], secret: str, *, discard: bool) -> None:
        if self.connection != "standalone":
            raise DrbdFailed("drbdsetup connect: the resource has a network configuration")
        if discard and self.primary:
            raise DrbdFailed("drbdsetup connect: a primary can't discard its data")
        self.connection, self.ends, self.secret, self.discard = "connecting", ends, secret, discard
        self.changed()

    def disconnect(self) -> None:
        """Cut the connection by force."""
        self._lose()
        self.connection, self.ends = "standalone", None
        self.changed()

    def promote(self, *, force: bool) -> None:
        if self.primary:
            return
        if self.peer is not None and not self._hears(self.peer):  # promoting pings the peer
            self._lose()
        forced = self.disk != "uptodate" and self.peer_disk != "uptodate"
        unfenced = self.peer is None and self.peer_disk not in BEHIND
        if self.peer is not None and (self.peer.primary or (self.resync == "target" and not self._copying)):
            raise DrbdFailed("drbdsetup primary: the peer is primary, or a resync begins")
        if (forced and self.disk == "failed") or ((forced or unfenced) and not force):
            raise DrbdFailed("drbdsetup primary: the peer is not outdated, or no disk is up to date")
        self._wire.watcher.promoted(self)
        self.primary, self.discard = True, False
        self.disk = "uptodate" if forced else self.disk
        self.peer_disk = "outdated" if unfenced else self.peer_disk
        if forced or ((self.peer is None or self.peer_disk == "failed") and not self.files.parted):
            self.files.new_generation(self._wire.new_id())
        if forced and self.peer is not None:
            self._agree(self.peer, files.FULL)
        self.changed()

    def demote(self) -> None:
        if self.mounted or self.kernel.in_use(self.volume):
            raise DrbdFailed("drbdsetup secondary: the device is held open")
        self.primary = False
        self.changed()

    def resume(self) -> None:
        """End the suspension. Without a peer, the held writes complete with what the local disk said."""
        self._rotate()
        self.suspended = False
        if self.peer is None:
            self._complete_alone()
        self._release()
        self.changed()

    def detach(self) -> None:
        self.disk, self.resync = "failed", ""
        self.changed()

    def verify(self) -> None:
        if self.peer is None or self.resync or self.verifying:
            raise DrbdFailed("drbdsetup verify: it needs a connection without a resync")
        self.verifying = self._wire.rng.randrange(1, 12)
        self.changed()

    # --- writes -------------------------------------------------------------------------------------------

    def write(self, block: int, done: Done) -> None:
        """Begin a write on the primary."""
        if self.suspended:
            self._held.append((block, done))
            return
        if local := self._store(block):
            self.files.active.add(block)
        if self.peer is not None and (self.peer_disk == "uptodate" or self._copying):
            self.pending.append((block, local, done))
        else:
            self._complete(block, done, local=local, remote=False)

    def _store(self, block: int) -> bool:
        """Write to the disk. An error is passed on, and marks the copy."""
        if self.disk == "failed":
            return False
        if self.fails():
            self.disk = "inconsistent"
            self.files.bitmap.add(block)
            self.changed()
            return False
        self.files.data.add(block)
        return True

    def _complete(self, block: int, done: Done, *, local: bool, remote: bool) -> None:
        if self.disk != "failed":
            self.files.active.discard(block)
            if not remote:
                self.files.bitmap.add(block)
        done(local or remote)

    def _complete_alone(self) -> None:
        pending, self.pending = self.pending, []
        for block, local, done in pending:
            self._complete(block, done, local=local, remote=False)

    def _release(self) -> None:
        held, self._held = self._held, []
        for block, done in held:
            self.write(block, done)

    def _rotate(self) -> None:
        if self._new_id_due and self.disk != "failed":
            self.files.new_generation(self._wire.new_id())
        self._new_id_due = False

    # --- the connection -----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Let a moment pass."""
        peer, rng = self.peer, self._wire.rng
        if peer is None:
            found = self._wire.twin(self) if self.connection == "connecting" else None
            if found is not None and rng.random() < 0.3:
                self._shake_hands(found)
            return
        arrive = self.pending if peer.peer is self and self._wire.carries(self, peer) else ()
        stored = {block for block, _, _ in arrive if peer._store(block)}
        if self._hears(peer):
            self._patience = rng.randrange(MAX_SILENCE)
            self._exchange(peer, stored)
        elif self._patience and not (peer.peer is not self and self._wire.carries(peer, self)):
            self._patience -= 1
        else:
            self._lose()
        self.changed()

    def _hears(self, peer: "Device") -> bool:
        return peer.peer is self and self._wire.carries(self, peer) and self._wire.carries(peer, self)

    def _exchange(self, peer: "Device", stored: set[int]) -> None:
        if peer.disk == "failed":
            self.resync, self._copying = "", False
            self._peer_is("failed")
        elif not self.resync:
            self._peer_is(peer.disk)
        elif self.resync == "source" and self._wire.rng.random() < 0.3:
            self._resync(peer)
        pending, self.pending = self.pending, []
        for block, local, done in pending:
            self._complete(block, done, local=local, remote=block in stored)
        self.verifying = max(0, self.verifying - 1)

    def _peer_is(self, state: str) -> None:
        """Note the peer's disk. A node that goes on without it begins a generation."""
        had = self.peer_disk in ("inconsistent", "consistent", "uptodate")
        lost = (had and state in ("failed", "unknown")) or (self.peer_disk, state) == ("unknown", "failed")
        self.peer_disk = state
        written = self.primary or (self.peer is not None and self.peer.primary)
        if lost and written and self.disk == "uptodate" and not self.files.parted:
            self._new_id_due = True
            if not self.suspended:
                self._rotate()

    def _lose(self) -> None:
        """End a connection. A primary holds its writes, unless it knows that the peer is behind."""
        if self.peer is None:
            return
        self.peer, self.connection = None, "connecting"
        self.resync, self._copying, self.verifying = "", False, 0
        if self.peer_disk not in BEHIND:
            self.suspended = self.primary
            self._peer_is("unknown")
        if not self.suspended:
            self._complete_alone()

    def _shake_hands(self, other: "Device") -> None:
        rng = self._wire.rng
        verdict = self._verdict(other)
        self.discard = other.discard = False  # it counts for one attempt
        if verdict is None:
            for each in rng.choice(((self,), (other,), (self, other))):
                each.connection, each.ends = "standalone", None
            for each in (self, other):
                if each.primary and each.disk == "uptodate" and rng.random() < 0.3:  # seen on real machines
                    each.suspended, each.peer_disk = True, "unknown"
        elif verdict == files.SAME and (self._refuses_to_thaw(other) or other._refuses_to_thaw(self)):
            pass
        else:
            self._join(other, verdict)
        self.changed()
        other.changed()

    def _verdict(self, other: "Device") -> int | None:
        """Return what `files.compare` does, with splits resolved; None if the connection is refused."""
        if (
            (self.primary and other.primary)
            or (self.discard and other.discard)
            or self.secret != other.secret
        ):
            return None
        if "failed" in (self.disk, other.disk):
            blind = any(each.primary and each.disk == "failed" for each in (self, other))
            return None if blind and self.files.current != other.files.current else files.SAME
        verdict = files.compare(self.files, other.files, primary=self.primary, peer_primary=other.primary)
        if verdict == files.UNRELATED:
            return None
        if (self.disk == "inconsistent") != (other.disk == "inconsistent"):
            full = verdict in (files.DISTANT_SPLIT_BRAIN, files.FULL, -files.FULL)
            verdict = (files.FULL if full else files.BITMAP) * (-1 if self.disk == "inconsistent" else 1)
        if verdict in (files.SPLIT_BRAIN, files.DISTANT_SPLIT_BRAIN):
            if not (self.discard or other.discard):
                return None
            verdict = -files.BITMAP if self.discard else files.BITMAP
        source, target = (self, other) if verdict > 0 else (other, self)
        if verdict and (source.disk == "inconsistent" or (target.primary and target.disk == "uptodate")):
            return None
        return verdict

    def _refuses_to_thaw(self, other: "Device") -> bool:
        """A peer that was attached anew can't be sent the held writes again. So they complete without it."""
        if not (self.suspended and self._new_id_due and other.disk == "consistent"):
            return False
        self._complete_alone()
        self._rotate()
        if self._wire.rng.random() < 0.5:  # its own half of the handshake has succeeded
            other.disk = "uptodate"
        return True

    def _join(self, other: "Device", verdict: int) -> None:
        for each, peer in ((self, other), (other, self)):
            each.peer, each.connection, each._patience = peer, "connected", MAX_SILENCE
            each.suspended = each._new_id_due = False
        self._agree(other, verdict)
        for each in (self, other):
            if verdict:
                each._complete_alone()
            each._release()

    def _agree(self, other: "Device", verdict: int) -> None:
        source, target = (self, other) if verdict >= 0 else (other, self)
        for each in (source,) if verdict else (source, target):
            each.disk = "uptodate" if each.disk in ("consistent", "outdated") else each.disk
        if not verdict:
            source._peer_is(target.disk)
            target._peer_is(source.disk)
            return
        source.resync, target.resync = "source", "target"
        source.peer_disk = "consistent" if target.disk == "uptodate" else target.disk
        target.peer_disk = "uptodate"
        target.disk = "inconsistent" if target.disk == "inconsistent" else "outdated"
        if abs(verdict) == files.FULL:
            source.files.all_bits = target.files.all_bits = True

    def _resync(self, target: "Device") -> None:
        """Take the source's next step: begin, end on the target, or hear of that end."""
        mine, theirs = self.files, target.files
        if not self._copying:
            mine.bitmap = mine.bitmap | theirs.bitmap
            theirs.bitmap = set(mine.bitmap)
            mine.all_bits = theirs.all_bits = mine.all_bits or theirs.all_bits
            mine.retire_bitmap(self._wire.new_id())
            theirs.current, theirs.parted = mine.parted, 0
            self._copying = target._copying = True
            self.peer_disk = target.disk = "inconsistent"
        elif target.resync:
            before, blocks = theirs.data, mine.data | theirs.data if mine.all_bits else mine.bitmap
            theirs.data = (before - blocks) | (mine.data & blocks)
            theirs.bitmap, theirs.all_bits = set(), False
            theirs.current, theirs.history = mine.current, (mine.parted, mine.history[0])
            target.disk, target.resync, target._copying = "uptodate", "", False
            self._wire.watcher.erased(target.kernel, self.volume, before - theirs.data)
        else:
            mine.bitmap, mine.all_bits = set(), False
            mine.retire_bitmap()
            self.peer_disk, self.resync, self._copying = target.disk, "", False
        target.changed()
