"""A sync volume keeps its data through its whole life on real DRBD, and leaves nothing behind."""

import json
import shlex
import time
from collections.abc import Callable
from typing import Any

import pytest

from tests.machines import lan
from tests.machines.cluster import joining
from tests.machines.machine import CommandFailed, Machine
from tests.machines.trio import Trio
from tests.manual.blocks import block, blocks
from tests.support.cluster import eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(3600)]

NAME, SERVICE = "shop_data", "shop_db"
HOME = f"/var/lib/shoal/volumes/{NAME}"
WORDS = "words-that-no-stranger-may-read"
WRITER = (
    "trap 'exit 0' TERM; cd /data; touch first second; n=$$(wc -l <second); head -n $$n first >cut; "
    "mv cut first; while :; do n=$$((n+1)); echo $$n >>first; echo $$n >>second; sync first second; "
    "sleep 0.5; done"
)
"""At any one moment, the file `first` has as many lines as `second`, or one more."""
SYNC = "{replication: sync, size: 128m, rebuild-after: 20s}"
COMPOSE = """
services:
  db:
    image: busybox:latest
    command: [sh, -c, "WRITER"]
    volumes: [data:/data]
volumes:
  data: {driver: shoal, driver_opts: OPTIONS}
""".replace("WRITER", WRITER)
TRACES = (
    "{ drbdsetup status; losetup --list; cat /proc/mounts; ip address; ip -6 route; nft list tables; } 2>&1"
    " | grep -E 'shoal-[0-9]|data.img|/dev/drbd|shs[0-9a-f]{6}v|fd53:686f:616c:1:|shoal_volumes' || true"
)
PASSPHRASE = "--passphrase-file /root/passphrase"


def test_a_volume_is_made_grown_moved_rebuilt_converted_backed_up_and_removed(trio: Trio) -> None:
    for stage in (made, encrypted, grown, drained, rebuilt, verified, exported, converted, restored, removed):
        print(time.strftime("%T"), stage.__name__, flush=True)
        stage(trio)


def test_a_volume_outlives_its_managers_and_its_cluster_and_leaves_with_its_nodes(trio: Trio) -> None:
    for stage in (deployed, backed_up, managers_restored, cluster_restored, left):
        print(time.strftime("%T"), stage.__name__, flush=True)
        stage(trio)


def test_restored_managers_learn_of_a_conversion_from_their_own_machine(trio: Trio) -> None:
    """The backup lists no copy on another node, and the restore gives the volume's owner a new node ID."""
    first, *others = trio.machines
    for machine in others:
        first.run(f"docker node update --role worker --availability pause {machine.name}")
    _deploy(trio, "{copies: 0}")
    _until("the task writes", lambda: _lines(trio))
    _stop(trio)
    for machine in others:
        first.run(f"docker node update --availability active {machine.name}")
    first.run(f"echo a long passphrase >/root/passphrase; shoal cluster backup {PASSPHRASE} /root/state")
    _convert(trio, "-o replication=sync -o size=128m", SYNC)
    _fill(trio)
    assert _primary(trio) is first
    lines = _lines(trio)
    _stop(trio)
    first.run(f"shoal restore managers --force {PASSPHRASE} --advertise-addr {first.address} /root/state")
    _until("the managers know of the conversion", lambda: _volume(trio)["Replication"] == "sync")
    _deploy(trio, SYNC)
    _check_data(trio, lines)
    _until("the copies are in sync", lambda: _in_sync(trio))


def test_the_manual_makes_a_volume(trio: Trio) -> None:
    (file,) = (each for each in blocks("docs/how-to/sync-volumes.md") if each.file)
    machine = trio.managers[0]
    machine.run(f"printf %s {shlex.quote(file.text)} >/root/{file.file}")
    assert NAME in machine.type(block("docs/how-to/sync-volumes.md", "shoal deploy").text)
    _until("the copies are in sync", lambda: _in_sync(trio))


def made(trio: Trio) -> None:
    port = "docker service create --detach --no-resolve-image --replicas 0 --name port -p 4786:80 busybox"
    trio.ask(port)
    with pytest.raises(CommandFailed, match="needs port 4786"):
        _deploy(trio, SYNC)
    trio.ask("docker service rm port")
    _deploy(trio, SYNC)
    _fill(trio)
    with pytest.raises(CommandFailed, match="Shoal itself needs 4786"):
        trio.ask(port)
    with pytest.raises(CommandFailed, match="has replication=sync"):
        _deploy(trio, "{}")
    with pytest.raises(CommandFailed, match="not on this node"):
        _secondary(trio).run(f"docker run --rm --pull never --volume {NAME}:/data busybox true")


def encrypted(trio: Trio) -> None:
    primary = _primary(trio)
    with lan.capture(_secondary(trio).name) as packets:
        primary.run(f"yes {WORDS} | head -c 2M | dd status=none of={HOME}/_data/words conv=fsync")
    assert len(packets) > 1 << 20
    assert WORDS.encode() not in packets
    assert int(_secondary(trio).run(f"grep -c -a {WORDS} {HOME}/data.img")) > 10_000


def grown(trio: Trio) -> None:
    trio.ask(block("docs/how-to/sync-volumes.md", "shoal volume resize").text)
    _until("it has grown", lambda: _volume(trio)["Sync"]["Capacity"] == 192 << 20)
    assert int(_primary(trio).run(f"df -m --output=size {HOME}/_data | tail -n 1")) > 160


def drained(trio: Trio) -> None:
    old, lines = _primary(trio), _lines(trio)
    trio.ask(f"docker node update --availability drain {old.name}")
    _until("it has left the node", lambda: old.name not in _pair(trio) and _in_sync(trio))
    _check_data(trio, lines)
    _until("it has no copy there", lambda: not old.run(f"{TRACES}; ls {HOME}/*.img 2>&- || true"))
    trio.ask(f"docker node update --availability active {old.name}")


def rebuilt(trio: Trio) -> None:
    lost, lines = _secondary(trio), _lines(trio)
    lost.cut_power()
    _until("the third node has a copy", lambda: lost.name not in _pair(trio) and _in_sync(trio))
    trio.start()
    trio.wait_until_ready()
    _until("the old copy is gone", lambda: not lost.run(f"{TRACES}; ls {HOME}/*.img 2>&- || true"))
    _check_data(trio, lines)


def verified(trio: Trio) -> None:
    trio.ask(block("docs/how-to/sync-volumes.md", "shoal volume verify").text)
    _until("it is verified", lambda: _volume(trio)["Sync"]["Verification"]["EndedAt"])
    result = _volume(trio)["Sync"]["Verification"]
    assert (result["Different"], result["Error"]) == (0, "")


def exported(trio: Trio) -> None:
    lines = _lines(trio)
    trio.ask(f"mkdir -p /root/export; shoal volume export {NAME} | tar -x -C /root/export")
    counts = trio.ask("cd /root/export; sha256sum --quiet -c sum; wc -l <first; wc -l <second")
    first, second = map(int, counts.split())
    assert lines <= second <= first <= second + 1
    _check_data(trio, second)


def converted(trio: Trio) -> None:
    lines = _lines(trio)
    _convert(trio, "-o replication=async -o every=5s", "{every: 5s}")
    _until("no node has a device", lambda: not any(trio.run(TRACES)))
    _check_data(trio, lines)
    _convert(trio, "-o replication=sync -o size=128m", SYNC)
    _check_data(trio, lines)


def backed_up(trio: Trio) -> None:
    trio.ask(f"echo a long passphrase >/root/passphrase; shoal backup setup /root/repository {PASSPHRASE}")
    trio.ask("shoal backup now")


def restored(trio: Trio) -> None:
    lines = _lines(trio)
    backed_up(trio)
    _primary(trio).run(f"rm {HOME}/_data/noise")
    trio.ask(f"shoal restore volume {NAME}")
    _check_data(trio, lines)


def removed(trio: Trio) -> None:
    trio.ask("docker stack rm shop")
    _until("it is removed", lambda: trio.ask(f"shoal volume rm --force {NAME} && echo done"))
    _until("nothing is left", lambda: not any(trio.run(f"{TRACES}; ls {HOME} 2>&- || true")))


def deployed(trio: Trio) -> None:
    _write_compose(trio, SYNC)
    trio.ask("cd /root/shop; shoal deploy --yes --resolve-image never")
    _fill(trio)


def managers_restored(trio: Trio) -> None:
    """Managers from before each conversion find the volume as it is now."""
    first, *others = trio.machines
    first.run(f"docker node demote {' '.join(each.name for each in others)}")
    for kind, given, options in (("async", "", "{every: 5s}"), ("sync", "-o size=128m", SYNC)):
        _stop(trio)
        first.run(f"rm -f /root/state; shoal cluster backup {PASSPHRASE} /root/state")
        _convert(trio, f"-o replication={kind} {given}", options)
        lines = _lines(trio)
        _stop(trio)
        first.run(f"shoal restore managers --force {PASSPHRASE} --advertise-addr {first.address} /root/state")
        _until("the managers know of the conversion", lambda k=kind: _volume(trio)["Replication"] == k)
        _until("the volume is available", lambda: "unavailable" not in str(_volume(trio)["Problems"]))
        _deploy(trio, options)
        _check_data(trio, lines)


def cluster_restored(trio: Trio) -> None:
    first, *others = trio.machines
    trio.run("docker swarm leave --force")
    _until("no node has a device", lambda: not any(trio.run(TRACES)))
    trio.run(f"docker volume rm --force {NAME}")
    first.run(f"shoal restore cluster /root/repository {PASSPHRASE} --advertise-addr {first.address}")
    _check_data(trio, 1)
    assert "has only one copy" in str(_volume(trio)["Problems"])
    for machine in others:
        machine.run(joining(first.run("docker swarm join-token worker")))
    _until("it has two copies again", lambda: _in_sync(trio))


def left(trio: Trio) -> None:
    """A node that is removed, and one on which Shoal is uninstalled, keep the files and nothing else."""
    first, secondary = trio.machines[0], _secondary(trio)
    first.run(f"docker node rm --force {secondary.name}")
    _until("the removed node has no device", lambda: not secondary.run(TRACES))
    _until("the third node has a copy", lambda: secondary.name not in _pair(trio) and _in_sync(trio))
    for machine in (_secondary(trio), first):
        machine.run("systemctl kill --kill-whom=main --signal=KILL shoald; systemctl stop shoald")
        assert machine.run(TRACES)
        machine.run("shoal uninstall --force")
        assert not machine.run(f"{TRACES}; test -s {HOME}/data.img")


def _write_compose(trio: Trio, options: str) -> None:
    text = shlex.quote(COMPOSE.replace("OPTIONS", options))
    trio.ask(f"mkdir -p /root/shop; printf %s {text} >/root/shop/compose.yml")


def _deploy(trio: Trio, options: str) -> None:
    _write_compose(trio, options)
    trio.ask("docker stack deploy --detach=true --resolve-image never -c /root/shop/compose.yml shop")


def _stop(trio: Trio) -> None:
    trio.ask(f"docker service scale --detach {SERVICE}=0")
    _until("the task has ended", lambda: not any(trio.run("docker ps --quiet")))


def _convert(trio: Trio, given: str, options: str) -> None:
    """Convert the volume, and wait until it has its new copy and no former one."""
    _stop(trio)
    trio.ask(f"shoal volume convert {NAME} {given}")
    _deploy(trio, options)
    trio.ask(f"docker service scale --detach {SERVICE}=1")
    _until("it has a new copy", lambda: any(each["Time"] for each in _volume(trio)["Copies"]))
    _until("the former copy is gone", lambda: "former-copy" not in str(_volume(trio)["SetAside"]))


def _fill(trio: Trio) -> None:
    _until("it is in sync and in use", lambda: _in_sync(trio) and _lines(trio))
    _primary(trio).run(f"cd {HOME}/_data; head -c 8M /dev/urandom >noise; sha256sum noise >sum; sync -f .")


def _check_data(trio: Trio, lines: int) -> None:
    """Check that the task goes on after so many lines, with none missing."""
    trio.ask(f"docker service scale --detach {SERVICE}=1")
    begun = _until("the volume has data", lambda: _lines(trio))
    _until("the task writes", lambda: _lines(trio) > begun)
    numbers = _primary(trio).run(f"cd {HOME}/_data; sha256sum --quiet -c sum; cat second").split()
    assert begun >= lines
    assert numbers == [str(each + 1) for each in range(len(numbers))]


def _volume(trio: Trio) -> Any:
    (found,) = json.loads(trio.ask(f"shoal volume inspect {NAME}"))
    return found


def _pair(trio: Trio) -> tuple[str, str]:
    volume = _volume(trio)
    return volume["Node"], volume["Sync"]["Secondary"]


def _in_sync(trio: Trio) -> bool:
    return bool(_volume(trio)["Sync"]["State"] == "in sync")


def _primary(trio: Trio) -> Machine:
    return trio.named(_volume(trio)["Node"])


def _secondary(trio: Trio) -> Machine:
    return trio.named(_pair(trio)[1])


def _lines(trio: Trio) -> int:
    return int(_primary(trio).run(f"wc -l <{HOME}/_data/second"))


def _until(what: str, condition: Callable[[], Any]) -> Any:
    def holds() -> Any:
        try:
            return condition()
        except CommandFailed as error:
            print(error)
            return None

    return eventually(what, holds, 240, 3)
