"""The node's loop keeps the promise in cases that seeds meet too seldom, on the model of DRBD."""

import asyncio
import shutil
from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from cluster.errors import Conflict, FailedPrecondition, Unavailable
from cluster.extensions.failover import LABEL
from cluster.objects import Node, ReplicatedVolume, Service, Verification
from cluster.states import Availability
from cluster.volumes.sync import Report
from manager.replicated_volumes.decide import removed
from manager.replicated_volumes.drbd.by_hand import by_hand
from manager.replicated_volumes.drbd.settle import _with_secondary
from manager.replicated_volumes.sync_records import next_epoch, repaired
from manager.rpc.storage import sync_volumes
from tests.fakes.drbd import seam
from tests.unit.sync_volumes.hosts import NAME
from tests.unit.sync_volumes.world import MANAGERS, SPEC, World


@pytest.fixture
def run(tmp_path):
    """Run a scenario from a volume that is in sync, with its task on a and its secondary on b."""

    def settled(scenario):
        async def from_settled(world):
            await world.settle()
            assert (world.primary.name, world.secondary.name) == ("a", "b")
            await scenario(world, *world.hosts.values())

        world = World(tmp_path)
        world.place = min
        world.run(from_settled)

    return settled


async def until(condition, seconds=60):
    async with asyncio.timeout(seconds):
        while not condition():
            await asyncio.sleep(0.02)


def device(host):
    return host.kernel.devices.get(NAME)


def make(world, host, availability):
    world.change(
        Node, host.name, lambda node: replace(node, spec=replace(node.spec, availability=availability))
    )


def test_a_rebooted_secondary_does_not_release_the_writes_of_a_suspended_primary(run):
    async def scenario(world, a, b, c):
        world.change(
            Service, "db", lambda service: replace(service, spec=replace(SPEC, labels={LABEL: "never"}))
        )
        await asyncio.sleep(1)
        a.stop()
        b.lose_power()
        await until(lambda: device(a).pending)
        b.start()
        await until(lambda: device(a).suspended and device(b))
        a.kernel.peers["b"] = replace(a.kernel.peers["b"], key=b.kernel.key)  # another volume has learnt it
        await asyncio.sleep(10)
        assert device(a).pending
        a.start()
        await world.settle()

    run(scenario)


def test_a_report_from_before_its_reboot_does_not_put_the_secondary_in_sync(run):
    async def scenario(world, a, b, c):
        a.stop()
        world.change(ReplicatedVolume, NAME, lambda volume: next_epoch(volume, 1, in_sync=False))
        await until(lambda: not world.volume.sync.in_sync)
        late = Report(NAME, world.volume.sync.epoch, disk="uptodate", peer_disk="uptodate", connected=True)
        b.lose_power()
        b.start()
        await until(lambda: device(b) and device(b).connection == "connecting")
        await world.call(a, lambda access: sync_volumes.report(access, "a", late))
        assert not world.volume.sync.in_sync

    run(scenario)


def test_a_former_secondary_gets_what_was_written_with_another(run):
    async def scenario(world, a, b, c):
        a.stop()
        world.change(ReplicatedVolume, NAME, lambda volume: _with_secondary(volume, "c", world.clock.now()))
        await until(lambda: "c" in world.volume.sync.keys and not device(b))
        b.stop()
        a.start()
        await until(lambda: device(a).connection == "standalone")
        world.quorum = False  # so it meets c while it is suspended, and begins no generation
        await until(lambda: device(c).disk == "uptodate")
        world.quorum = True
        await until(lambda: world.volume.sync.in_sync)
        await asyncio.sleep(5)
        world.change(ReplicatedVolume, NAME, lambda volume: _with_secondary(volume, "b", world.clock.now()))
        await until(lambda: world.secondary is b and device(a).files.parted)
        b.start()
        await world.settle()

    run(scenario)


def test_restored_managers_end_a_verification_that_a_later_one_has_replaced(run):
    async def scenario(world, a, b, c):
        def ask(volume):
            return replace(volume, sync=replace(volume.sync, verification=Verification(world.clock.now())))

        world.change(ReplicatedVolume, NAME, ask)
        await until(lambda: world.volume.sync.verification)
        backup = list(world.store.snapshot())
        await world.settle()
        world.change(ReplicatedVolume, NAME, ask)
        await world.settle()
        await world.restore(backup)
        await world.settle()
        assert world.volume.sync.verification.ended_at

    run(scenario)


@pytest.mark.parametrize("whole", [True, False])
def test_restored_managers_fail_over_to_a_rebooted_copy_only_if_it_is_whole(run, whole):
    async def scenario(world, a, b, c):
        backup = list(world.store.snapshot())
        a.lose_power()
        b.lose_power()
        b.kernel.files[NAME].state = "consistent" if whole else "inconsistent"
        await world.restore(backup)
        b.start()
        await asyncio.sleep(10)
        with nullcontext() if whole else pytest.raises(FailedPrecondition, match="no complete copy"):
            assert by_hand(world.view(), world.volume, "", "user", 1, force=True)[0].node_id == "b"

    run(scenario)


def test_a_secondary_that_drbd_keeps_refusing_begins_anew(run):
    async def scenario(world, a, b, c):
        b.lose_power()
        await until(lambda: not world.volume.sync.in_sync)
        kept = b.kernel.files[NAME]
        kept.current, kept.history = 1, (2, 3)
        b.start()
        await world.settle()
        assert world.secondary is b

    run(scenario)


def test_a_primary_without_its_files_is_not_formatted_and_the_secondary_takes_over(run):
    async def scenario(world, a, b, c):
        a.lose_power()
        del a.kernel.files[NAME]
        a.start()
        await until(lambda: world.primary is b)
        await world.settle()

    run(scenario)


def test_a_node_outside_of_a_cluster_stops_its_device_and_keeps_its_files(run):
    async def scenario(world, a, b, c):
        a.present = False
        world.cuts.append((a.address, MANAGERS))
        a.wake.set()
        await until(lambda: device(a) is None and not a.kernel.key)
        assert not a.running
        assert world.ledger.accounts[NAME].due <= a.kernel.files[NAME].data
        with pytest.raises(Conflict, match="only in a cluster"):
            await a.local.mirrors.mounted(NAME)

    run(scenario)


def test_no_container_starts_on_the_secondary(run):
    async def scenario(world, a, b, c):
        with pytest.raises(Unavailable, match="not mounted on this node"):
            await b.local.mirrors.mounted(NAME)

    run(scenario)


def test_a_volume_stays_mounted_while_a_container_is_being_started(run):
    async def scenario(world, a, b, c):
        async with a.local.mirrors.serving(NAME):
            make(world, a, Availability.DRAIN)
            await asyncio.sleep(10)
            assert device(a).mounted
            assert not a.running
        await world.settle()
        assert world.primary is b

    run(scenario)


def test_a_removed_volume_leaves_nothing_also_on_a_node_that_was_away(run):
    async def scenario(world, a, b, c):
        b.lose_power()
        for host in (a, b, c):
            make(world, host, Availability.DRAIN)
        await until(lambda: not a.containers)
        world.ledger.accounts.clear()
        world.change(ReplicatedVolume, NAME, removed)
        await until(lambda: not a.local.driver(NAME))
        b.start()
        await until(lambda: world.volume is None and not b.local.driver(NAME))
        for kernel in (a.kernel, b.kernel):
            assert not any((kernel.files, kernel.devices, kernel.aside, kernel.key))

    run(scenario)


def test_a_primary_that_was_failed_over_gets_only_what_has_changed(run):
    async def scenario(world, a, b, c):
        a.stop()
        world.cuts.append((a.address, b.address))
        world.ledger.write(device(a), lambda succeeded: False)  # the container's next may come too late
        await until(lambda: device(a).suspended and device(a).pending)
        world.cuts.clear()
        device(a).disconnect()
        await until(lambda: b.running)
        a.start()
        await until(lambda: device(a) and device(a).resync)
        assert not device(a).files.all_bits
        await world.settle()

    run(scenario)


def test_restored_managers_promote_no_secondary_before_the_primary_has_reported(run):
    async def scenario(world, a, b, c):
        backup = list(world.store.snapshot())
        b.lose_power()
        await until(lambda: not world.volume.sync.in_sync)
        await asyncio.sleep(5)
        a.lose_power()
        await world.restore(backup)
        b.start()
        await asyncio.sleep(20)
        assert (world.primary, world.volume.sync.unheard) == (a, ("a",))
        a.start()
        await world.settle()

    run(scenario)


def test_a_former_secondary_does_not_hide_the_present_pair_from_restored_managers(run):
    async def scenario(world, a, b, c):
        for host in (a, b, c):
            host.lose_power()
        later = world.volume.sync.epoch + 1000
        await world.restore(list(world.store.snapshot()))
        await b.send(Report(NAME, later + 1, disk="unknown"))
        await a.send(Report(NAME, later, twin="c", disk="inconsistent"))
        assert (world.primary, world.volume.sync.unheard) == (c, ("c",))
        await c.send(Report(NAME, later - 1, was_primary=True, twin="a", disk="uptodate"))
        assert (await b.send(Report(NAME, later + 5, disk="unknown"))).epoch == later + 5
        assert world.volume.sync.epoch < later + 5

    run(scenario)


@pytest.mark.parametrize("name", "ab")
def test_a_copy_whose_files_were_deleted_under_its_device_is_made_anew(run, monkeypatch, name):
    deleted, observe = [], seam.Drbd.observe

    async def without_files(drbd):
        seen, kernel = await observe(drbd), drbd._kernel
        if not any(kernel.files.get(NAME) is each for each in deleted):
            return seen
        if seen.up:
            return replace(seen, deleted=True, room=0)
        del kernel.files[NAME]
        return await observe(drbd)

    monkeypatch.setattr(seam.Drbd, "observe", without_files)

    async def scenario(world, a, b, c):
        host = world.hosts[name]
        deleted.append(host.kernel.files[NAME])
        if host is b:
            shutil.rmtree(b.local.store.get(NAME).path.parent)
        await until(lambda: host.kernel.files.get(NAME, deleted[0]) is not deleted[0], 120)
        await world.settle()
        assert {world.primary, world.secondary} == {a, b}
        assert not host.kernel.aside

    run(scenario)


def test_a_repair_keeps_the_secondarys_copy_and_makes_another(run):
    async def scenario(world, a, b, c):
        def repair(volume):
            differed = replace(volume.sync, verification=Verification(1, ended_at=2, different=4096))
            return repaired(replace(volume, sync=differed), world.clock.now())

        former = b.kernel.files[NAME]
        world.change(ReplicatedVolume, NAME, repair)
        await until(lambda: b.kernel.aside)
        await world.settle()
        ((record, kept),) = b.kernel.aside[NAME].items()
        assert record.reason == "repair"
        assert kept is former
        assert world.secondary == b

    run(scenario)


def test_a_secondary_that_cannot_make_its_files_gives_way(run, monkeypatch):
    async def scenario(world, a, b, c):
        create = seam.Drbd.create

        async def full_on_b(drbd, size):
            if drbd._kernel is b.kernel:
                raise OSError("No space left on device")
            await create(drbd, size)

        monkeypatch.setattr(seam.Drbd, "create", full_on_b)
        b.lose_power()
        del b.kernel.files[NAME]
        b.start()
        await until(lambda: world.secondary is c and world.volume.sync.in_sync)

    run(scenario)


def test_a_secondary_that_was_replaced_amid_a_resync_is_no_last_resort(run):
    async def scenario(world, a, b, c):
        for host in (a, b):
            host.lose_power()
        world.change(ReplicatedVolume, NAME, lambda volume: _with_secondary(volume, "c", world.clock.now()))
        await until(lambda: world.volume.left_behind)
        await b.send(replace(b.reports[-1], disk="inconsistent"))
        assert not world.volume.left_behind

    run(scenario)


@pytest.mark.parametrize("whole", [True, False])
def test_a_left_behind_copy_that_has_rebooted_is_looked_at_before_it_is_offered(run, whole):
    async def scenario(world, a, b, c):
        for host in (a, b):
            host.lose_power()
        b.kernel.files[NAME].state = "consistent" if whole else "inconsistent"
        world.change(ReplicatedVolume, NAME, lambda volume: _with_secondary(volume, "c", world.clock.now()))
        await until(lambda: world.volume.left_behind)
        b.start()
        await asyncio.sleep(20)
        assert device(b) is None
        assert NAME in b.kernel.files
        with nullcontext() if whole else pytest.raises(FailedPrecondition, match="no complete copy"):
            assert by_hand(world.view(), world.volume, "", "user", 1, force=True)[0].node_id == "b"

    run(scenario)


def test_a_volume_goes_on_under_another_device_number(run):
    async def scenario(world, a, b, c):
        backup = list(world.store.snapshot())
        await world.restore(backup)
        await world.store.update(
            lambda tx: tx.update(replace(world.volume, sync=replace(world.volume.sync, minor=1009)))
        )
        await until(lambda: all(device(each) and device(each).minor == 1009 for each in (a, b)))
        await world.settle()

    run(scenario)


@pytest.mark.parametrize("part", ["", "_data"])
@pytest.mark.parametrize("there", [False, True])
def test_a_removal_ends_although_somebody_has_deleted_the_folder(run, part, there):
    async def scenario(world, a, b, c):
        for host in (a, b, c):
            make(world, host, Availability.DRAIN)
        await until(lambda: not a.containers)
        world.ledger.accounts.clear()
        world.cuts.append((b.address, MANAGERS))
        world.change(ReplicatedVolume, NAME, removed)
        await until(lambda: not a.local.driver(NAME))
        shutil.rmtree(world.root / "b" / NAME / part)
        if there:
            b.shoald.start(b.local.remove(NAME))
            await until(lambda: not b.local.driver(NAME))
        world.cuts.clear()
        await until(lambda: world.volume is None and not b.local.driver(NAME))
        assert not any((b.kernel.files, b.kernel.devices, b.kernel.key))

    run(scenario)
