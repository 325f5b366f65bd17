"""The faults that tests give three machines are real ones, and their cluster outlives them."""

import pytest

from tests.machines.cluster import WEB, fetch
from tests.machines.machine import Machine
from tests.machines.trio import Trio
from tests.support.cluster import eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800)]

ECHO_REQUESTS = "nstat --ignore --noupdate --zeros IcmpInEchos | awk '/Icmp/ {print $2}'"
LEADER = "docker node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk '/Leader/ {print $1}'"
ALL_TASKS = "docker service ps --format '{{.ID}} {{.DesiredState}}' web"
SLOW_START = """
mkdir -p /etc/systemd/system/shoald.service.d
printf '[Service]\\nExecStartPre=/bin/sleep 15\\n' >/etc/systemd/system/shoald.service.d/slow.conf
systemctl daemon-reload
"""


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


def test_a_slow_restart_of_shoald_replaces_no_task(trio: Trio) -> None:
    """First a follower restarts, and then the leader, whose successor must wait for it."""
    trio.ask(
        "docker service create --no-resolve-image --quiet --name web --replicas 3 --publish 80:80"
        " web httpd -f -h /srv"
    )
    before = trio.ask(ALL_TASKS)
    trio.run(SLOW_START)
    leader = trio.named(trio.ask(LEADER))
    for machine in (trio.others(leader)[0], leader):
        assert machine.run(WEB), "it has a task"
        _restart_shoald(machine, observer=trio.others(machine)[0])
        trio.wait_until_ready()
        assert trio.ask(ALL_TASKS) == before
    answers = set()
    eventually("all tasks answer", lambda: answers.add(fetch(leader)) or len(answers - {""}) == 3, 60, 0.2)


def _restart_shoald(machine: Machine, observer: Machine) -> None:
    """Restart shoald, and check that another manager shows the restart for as long as it lasts."""
    message = f"docker node inspect --format '{{{{.Status.Message}}}}' {machine.name} || true"
    machine.run("systemctl restart --no-block shoald")
    eventually("the restart is shown", lambda: observer.run(message) == "shoald is restarting", 60, 1)
    machine.run("while systemctl list-jobs | grep --quiet shoald; do sleep 1; done")
    eventually("the restart is over", lambda: "restarting" not in observer.run(message), 60, 1)


def _hears(receiver: Machine, sender: Machine) -> bool:
    """Say whether a ping of the sender's arrives, whatever becomes of the answer."""
    before = receiver.run(ECHO_REQUESTS)
    sender.run(
        f"docker run --rm --pull never --network host busybox ping -c 1 -W 1 {receiver.address} || true"
    )
    return receiver.run(ECHO_REQUESTS) != before
