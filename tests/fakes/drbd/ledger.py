"""The ledger holds modelled sync volumes to their promise (docs/concepts/guarantees.md)."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count

from cluster.objects import ReplicatedVolume
from tests.fakes.drbd.device import Device
from tests.fakes.drbd.files import FILE_SYSTEM, Files
from tests.fakes.drbd.kernel import Kernel, Wire


@dataclass
class Account:
    """An account has one volume's acknowledged writes."""

    record: ReplicatedVolume | None = None
    """This is the record with the highest epoch, also if the managers have forgotten it."""
    due: set[int] = field(default_factory=set)
    forfeited: set[int] = field(default_factory=set)
    """A forced failover has left these writes behind. They must still be on some node."""
    overtaken: list[Files] = field(default_factory=list)
    """A forced failover has passed these copies over, so what they acknowledge is forfeited."""
    disk_failed: bool = False
    """A disk has failed a write, after which the record may be late."""


class Ledger:
    """The ledger implements `Watcher`. `violated` gets a sentence, and `kernel_of` a node's id."""

    def __init__(
        self, wire: Wire, kernel_of: Callable[[str], Kernel | None], violated: Callable[[str], None]
    ) -> None:
        self._wire, self._kernel_of, self._violated = wire, kernel_of, violated
        self.accounts: defaultdict[str, Account] = defaultdict(Account)
        self._numbers = count(FILE_SYSTEM + 1)
        wire.watcher = self

    def committed(self, old: ReplicatedVolume | None, new: ReplicatedVolume) -> None:
        """Note a record that the managers have written."""
        account = self.accounts[new.id]
        if account.record is None or new.sync.epoch >= account.record.sync.epoch:
            account.record = new
            if new.sync.in_sync and not new.sync.unheard:  # a restore may have undone a forced failover
                pair = [self._files(each, new.id) for each in (new.node_id, new.sync.secondary)]
                account.overtaken = [each for each in account.overtaken if each not in pair]
        if old is not None and new.failovers and new.failovers[-1].at > _last_failover(old):
            chosen = self._files(new.node_id, new.id)
            lost = account.due - (chosen.data if chosen else set())
            account.due -= lost
            account.forfeited |= lost
            copies = (each.files.get(new.id) for each in self._wire.kernels)
            account.overtaken = [each for each in copies if each is not None and each is not chosen]

    def write(self, device: Device, heard: Callable[[bool], bool]) -> None:
        """Write and sync a block. `heard` gets the result, and tells whether the program was alive for it."""
        block = next(self._numbers)

        def done(succeeded: bool) -> None:
            if heard(succeeded) and succeeded:
                self._acknowledged(device, block)

        device.write(block, done)

    def _acknowledged(self, device: Device, block: int) -> None:
        account, who = self.accounts[device.volume], f"{device.kernel.name} acknowledges write {block}"
        record = account.record
        if device.files in account.overtaken:
            account.forfeited.add(block)
            return
        if self._kernel_of(record.node_id) is not device.kernel:
            self._violated(f"two writers of {device.volume}: {who}, and is not the primary")
        self._check_complete(device, who)
        other = self._files(record.sync.secondary, device.volume)
        failed = other is None or (other.state == "inconsistent" and account.disk_failed)
        if record.sync.in_sync and not failed and block not in other.data:
            self._violated(f"{who} alone, and the record of {device.volume} says that it is in sync")
        account.due.add(block)

    def promoted(self, device: Device) -> None:
        """Check that no outdated copy is promoted unasked."""
        if device.files not in self.accounts[device.volume].overtaken:
            self._check_complete(device, f"{device.kernel.name} is promoted")

    def _check_complete(self, device: Device, what: str) -> None:
        reads = device.peer if device.peer is not None and device.disk != "uptodate" else device
        if lacks := self.accounts[device.volume].due - reads.files.data:
            self._violated(f"{what}, and its copy of {device.volume} lacks the writes {sorted(lacks)}")

    def erased(self, kernel: Kernel, volume: str, blocks: set[int]) -> None:
        """Check that an acknowledged write is not destroyed on the last node that has it."""
        account = self.accounts[volume]
        lost = blocks & (account.due | account.forfeited)
        for each in self._wire.kernels:
            for kept in filter(None, (each.files.get(volume), *each.aside.get(volume, {}).values())):
                lost -= kept.data
        if lost:
            self._violated(f"{kernel.name} destroys the writes {sorted(lost)} of {volume}")

    def unsettled(self, record: ReplicatedVolume) -> str:
        """Say why a volume is not mounted, in sync and on two nodes only; "" if it is."""
        name, sync = record.id, record.sync
        pair = [self._kernel_of(each) for each in (record.node_id, sync.secondary)]
        first, second = (each.devices.get(name) if each else None for each in pair)
        if not sync.in_sync or first is None or second is None or first.peer is not second:
            return f"volume {name} is not in sync: {first}; {second}"
        if not first.mounted or first.resync or not first.disk == second.disk == "uptodate":
            return f"volume {name} is not mounted, or not up to date: {first}; {second}"
        if differ := (first.files.data ^ second.files.data) - first.files.active:
            self._violated(f"the copies of {name} count as in sync, and differ in {sorted(differ)}")
        self._check_complete(first, f"{first.kernel.name} is the primary")
        if sync.grown < sync.size or (sync.verification and not sync.verification.ended_at):
            return f"volume {name} is not grown, or not verified"
        others = [each.name for each in self._wire.kernels if name in each.files and each not in pair]
        return f"{others} still have files of volume {name}" if others else ""

    def _files(self, node_id: str, volume: str) -> Files | None:
        kernel = self._kernel_of(node_id)
        return kernel.files.get(volume) if kernel is not None else None


def _last_failover(volume: ReplicatedVolume) -> int:
    return volume.failovers[-1].at if volume.failovers else 0
