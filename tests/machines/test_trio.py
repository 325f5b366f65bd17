"""The faults that tests give three machines are real ones, and their cluster outlives them."""

import pytest

from tests.machines.machine import Machine
from tests.machines.trio import Trio

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800)]

ECHO_REQUESTS = "nstat --ignore --noupdate --zeros IcmpInEchos | awk '/Icmp/ {print $2}'"


def test_a_power_cut_keeps_only_what_was_synced_and_a_block_stops_one_direction(trio: Trio) -> None:
    first, second, third = trio.machines
    trio.block(first, second)
    assert not _hears(second, first)
    assert _hears(first, second)
    assert _hears(third, first)
    trio.heal()
    assert _hears(second, first)

    third.run("cd /root; echo old >synced; echo old >unsynced; sync")
    write = "echo new | dd status=none of=/root/{} conv=notrunc{}"
    third.run(f"{write.format('synced', ',fsync')}; {write.format('unsynced', '')}")
    third.cut_power()
    trio.start()
    assert third.run("cat /root/synced /root/unsynced").split() == ["new", "old"]
    trio.wait_until_ready()


def _hears(receiver: Machine, sender: Machine) -> bool:
    """Say whether a ping of the sender's arrives, whatever becomes of the answer."""
    before = receiver.run(ECHO_REQUESTS)
    sender.run(
        f"docker run --rm --pull never --network host busybox ping -c 1 -W 1 {receiver.address} || true"
    )
    return receiver.run(ECHO_REQUESTS) != before
