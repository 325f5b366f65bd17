"""Sync volumes outlive disks that are full, fail, lose files or differ, and users are told."""

import json
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import pytest

from tests.machines.faults import TUNNEL_PORT
from tests.machines.machine import CommandFailed, Machine
from tests.machines.trio import Trio
from tests.support.cluster import Json, eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(3600)]

T = TypeVar("T")

MIB = 1 << 20
VOLUMES = "/var/lib/shoal/volumes"
HOME = f"{VOLUMES}/data"
OPTIONS = "volume-driver=shoal,volume-opt=replication=sync,volume-opt=size=64m,volume-opt=rebuild-after=45s"
SMALL_DISK = f"""
truncate --size 400M /root/disk; mkfs.ext4 -q -T default /root/disk; mount -o loop /root/disk {VOLUMES}
"""
FILL = f"""
fallocate --length 1G {VOLUMES}/.ballast || true
dd status=none if=/dev/zero of={VOLUMES}/.rest bs=4k || true
sync --file-system {VOLUMES}; dd status=none if=/dev/zero of={VOLUMES}/.last bs=4k oflag=sync || true
"""
FREE = f"rm {VOLUMES}/.ballast {VOLUMES}/.rest; rm -f {VOLUMES}/.last"
BREAK, MEND = f"chattr +i {HOME}/data.img", f"chattr -i {HOME}/data.img"  # each write fails then
WHOLE = "cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate"


def soon(what: str, condition: Callable[[], T]) -> T | None:
    def attempt() -> T | None:
        with suppress(CommandFailed):
            return condition()
        return None

    return eventually(what, attempt, 150, 2)


class Service:
    """A service has the sync volume `data`, to which this class appends numbered lines."""

    def __init__(self, trio: Trio) -> None:
        self.trio, self.lines = trio, 0

    def deploy(self, *volumes: str) -> None:
        mounts = " ".join(f"--mount source={name},target=/{name},{OPTIONS}" for name in volumes)
        flags = f"--detach --no-resolve-image --name app --stop-grace-period 1s {mounts}"
        self.trio.ask(f"docker service create {flags} busybox sleep 1000000")
        self.settled()

    def volume(self, name: str = "data") -> Json:
        curl = "curl --silent --fail --max-time 20 --unix-socket /var/run/docker.sock"
        found: Json = json.loads(self.trio.ask(f"{curl} http://localhost/shoal/volumes/{name}"))
        return found

    def pair(self, name: str = "data") -> tuple[str, str]:
        volume = self.volume(name)
        return volume["Node"], volume["Sync"]["Secondary"]

    def tells(self, text: str) -> None:
        soon(f"users are told {text!r}", lambda: text in json.dumps(self.volume()))

    def run(self, script: str) -> str:
        return self.trio.named(self.pair()[0]).run(f"docker exec $(docker ps --quiet) sh -ec '{script}'")

    def write(self) -> None:
        self.lines += 1
        self.run(f"echo {self.lines} | dd of=/data/line{self.lines} conv=fsync; sync /data")

    def settled(self) -> tuple[Machine, Machine, Machine]:
        """Wait until all is well and no line is lost; return the primary, the secondary and the third."""

        def well() -> bool:
            volume = self.volume()
            whole = volume["Sync"]["InSync"] and not volume["Sync"]["ToCopy"] and not volume["Error"]
            if not whole or volume["Copies"][0]["Error"]:
                return False
            return WHOLE in self.trio.named(volume["Node"]).run("cat /proc/drbd") and not self.run("true")

        soon("the task runs, and the copies are in sync", well)
        found = self.run("cat /data/line* 2>/dev/null || true").split()
        assert set(range(1, self.lines + 1)) <= set(map(int, found))
        primary, secondary = map(self.trio.named, self.pair())
        (third,) = (each for each in self.trio.machines if each not in (primary, secondary))
        return primary, secondary, third

    def differences(self) -> int:
        before = self.volume()["Sync"]["Verification"]
        self.trio.ask("shoal volume verify data")

        def ended() -> bool:
            last = self.volume()["Sync"]["Verification"]
            return bool(last and last != before and last["EndedAt"])

        soon("the copies are compared", ended)
        return int(self.volume()["Sync"]["Verification"]["Different"])


def test_a_volume_outlives_what_happens_to_its_disks(trio: Trio) -> None:
    trio.run(SMALL_DISK)
    service = Service(trio)
    service.deploy("data")
    for event in (
        full_disks,
        holes,
        differing_copies,
        a_secondary_that_fails,
        a_resync_that_gets_stuck,
        deleted_files,
        a_primary_that_fails_unwatched,
        file_system_errors,
        a_node_without_room,
    ):
        print(time.strftime("%T"), event.__name__, flush=True)
        event(service)
        service.write()
    service.settled()
    assert service.differences() == 0


def full_disks(service: Service) -> None:
    primary, secondary, _ = service.settled()
    for machine in (primary, secondary):
        machine.run(FILL)
        assert machine.run(f"stat --file-system --format %a {VOLUMES}") == "0"
    service.trio.block(primary, secondary, TUNNEL_PORT)
    service.write()  # this takes an order, which the primary must store
    service.trio.heal()
    service.settled()
    # One burst of 50 MiB can keep a slow machine from its heartbeats, and the volume would fail over.
    assert "No space left" in service.run("! dd if=/dev/urandom of=/data/all bs=256k oflag=direct 2>&1")
    service.tells("nearly full")
    assert WHOLE in primary.run("cat /proc/drbd")

    service.trio.ask("shoal volume resize data 96m")
    service.tells("No space left on device")
    for machine in (secondary, primary):
        machine.run(FREE)
    soon("the volume has grown", lambda: service.volume()["Sync"]["Capacity"] == 96 * MIB)
    service.run("dd if=/dev/zero of=/data/more bs=1M count=16 conv=fsync; rm /data/more /data/all")


def holes(service: Service) -> None:
    """A trim is refused. On Linux 6.1 one may get through after a new connection, so holes are refilled."""
    primary, secondary, _ = service.settled()
    assert primary.run("cat /sys/block/drbd*/queue/discard_max_bytes") == "0"
    assert "not supported" in primary.run(f"! fstrim {HOME}/_data")
    primary.run(f"fsfreeze --freeze {HOME}/_data")
    for machine in (primary, secondary):
        assert " MiB " in machine.run(f"fallocate --verbose --dig-holes {HOME}/data.img")
    primary.run(f"fsfreeze --unfreeze {HOME}/_data")
    blocks = f"stat --format %b {HOME}/data.img"
    soon("the room is back", lambda: min(int(each.run(blocks)) for each in (primary, secondary)) >= 96 * 2048)


def differing_copies(service: Service) -> None:
    _, secondary, _ = service.settled()
    service.run("echo the-good-version | dd of=/data/mark conv=fsync")
    at = secondary.run(f"grep -abo -m1 the-good-version {HOME}/data.img | cut -d: -f1")
    secondary.run(f"printf the-else | dd of={HOME}/data.img bs=1 seek={at} conv=notrunc,fsync")
    assert service.differences() == 4096
    service.tells("shoal volume repair data")
    service.trio.ask("shoal volume repair data")
    kept = f"cat {HOME}/aside/*/_data/mark"
    soon("the other version is kept", lambda: secondary.run(kept) == "the-else-version")
    service.tells("the copy that differed")
    service.settled()
    assert (service.differences(), service.run("cat /data/mark")) == (0, "the-good-version")
    service.trio.ask(f"shoal volume rm data --set-aside {service.volume()['SetAside'][0]['ID']}")


def a_secondary_that_fails(service: Service) -> None:
    _, secondary, third = service.settled()
    secondary.run(BREAK)
    service.write()
    service.tells("its disk has failed")
    secondary.run(MEND)
    assert service.settled()[1] is secondary

    secondary.run(BREAK)
    service.write()
    soon("it is replaced", lambda: service.pair()[1] == third.name)
    secondary.run(MEND)
    service.settled()


def a_resync_that_gets_stuck(service: Service) -> None:
    """The disk fails while the secondary is away, so that only the resync's writes meet that."""
    primary, secondary, third = service.settled()
    service.trio.block(primary, secondary, TUNNEL_PORT)
    service.write()
    secondary.run(BREAK)
    service.trio.heal()
    soon("the resync has begun", lambda: "ds:UpToDate/Inconsistent" in primary.run("cat /proc/drbd"))
    soon("users are told", lambda: service.volume()["Copies"][0]["Error"])
    soon("it is replaced", lambda: service.pair()[1] == third.name)
    secondary.run(MEND)
    service.settled()


def deleted_files(service: Service) -> None:
    primary, secondary, _ = service.settled()
    there = f"ls {HOME}/data.img {HOME}/metadata.img"
    for lost in (HOME, f"{HOME}/metadata.img"):
        secondary.run(f"rm -r {lost}")
        soon("the files are made anew", lambda: secondary.run(there))
        soon("they are filled", lambda: WHOLE in primary.run("cat /proc/drbd"))
        assert service.settled()[1] is secondary
    primary.run(f"rm {HOME}/data.img")
    soon("the secondary takes over", lambda: service.pair()[0] == secondary.name)
    service.settled()


def a_primary_that_fails_unwatched(service: Service) -> None:
    """The kernel alone must hold the writes that the secondary has not got."""
    primary, secondary, _ = service.settled()
    write = f"echo $n | dd status=none of={HOME}/_data/line$n conv=fsync"
    service.lines += 1
    for machine in (primary, secondary):  # the secondary would report the failed disk and take over at once
        machine.run("systemctl kill --kill-whom=main --signal=STOP shoald")
    primary.run(f"{BREAK}; n={service.lines}; {write}; {MEND}")
    assert "ds:Inconsistent/UpToDate" in primary.run("cat /proc/drbd")
    service.trio.isolate(primary)
    secondary.run("systemctl kill --kill-whom=main --signal=CONT shoald")
    primary.run(f"n=0; ({write}; touch /root/answered) >/dev/null 2>&1 &")
    soon("the link is given up", lambda: "cs:WFConnection" in primary.run("cat /proc/drbd"))
    primary.run("sleep 3; test ! -e /root/answered; drbdsetup events2 --now all | grep suspended:no-data")
    service.trio.heal()
    primary.run("systemctl kill --kill-whom=main --signal=CONT shoald")
    soon("the secondary takes over", lambda: service.pair()[0] == secondary.name)
    service.settled()


def file_system_errors(service: Service) -> None:
    primary, _, _ = service.settled()
    primary.run("echo test | tee /sys/fs/ext4/drbd*/trigger_fs_error")
    assert "Read-only" in service.run("touch /data/new 2>&1 || true")
    service.tells("its file system has errors")
    service.trio.ask("docker service update --detach --no-resolve-image --force app")
    soon("it takes writes again", lambda: not service.run("touch /data/new"))
    assert service.settled()[0].run("cat /sys/fs/ext4/drbd*/errors_count") == "0"


def a_node_without_room(service: Service) -> None:
    _, secondary, third = service.settled()
    soon("the third node has no files", lambda: not third.run(f"test ! -e {HOME}/data.img"))
    third.run(f"fallocate --length 300M {VOLUMES}/.ballast")
    update = "docker service update --detach --no-resolve-image --constraint-{} node.hostname=={} app"
    service.trio.ask(update.format("add", third.name))
    soon("its task is refused", lambda: " has only " in service.trio.ask("docker service ps --no-trunc app"))
    assert service.pair()[1] == secondary.name
    service.trio.ask(update.format("rm", third.name))
    service.settled()


def test_thirty_volumes_share_a_pair_and_those_of_one_task_fail_over_together(trio: Trio) -> None:
    service = Service(trio)
    service.deploy("data", "logs")
    primary, secondary, third = service.settled()
    assert service.pair("logs") == service.pair()
    trio.ask(f"docker node update --availability pause {third.name}")
    create = "docker volume create --driver shoal --opt replication=sync --opt size=64m"
    primary.run(f"for n in $(seq 28); do {create} more$n; done", 600)
    eventually("all are in sync", lambda: primary.run("cat /proc/drbd").count(WHOLE) == 30, 600, 5)
    service.write()
    service.run("echo kept | dd of=/logs/line conv=fsync; sync /logs")
    primary.cut_power()
    soon("the secondary takes over", lambda: service.pair()[0] == secondary.name)
    soon("the task has both", lambda: service.run("cat /data/line1 /logs/line").split() == ["1", "kept"])
    assert service.pair("logs")[0] == service.pair()[0] == secondary.name
