"""The tutorial's shop runs on three bare machines, by the steps of "On real machines".

The reader's own computer is this one. As the machines have no Internet, Pebble stands for Let's Encrypt, and
the stand-ins for Docker Hub's images are loaded. The machines' package servers are folders.
"""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS
from tests.machines.group import Group
from tests.machines.image import bare_image
from tests.machines.lan import GATEWAY
from tests.machines.machine import Machine
from tests.machines.workshop import run, scratch, workshop
from tests.manual.blocks import ROOT, TUTORIAL, Block, blocks, prose
from tests.manual.reader import Reader
from tests.support.certificates import certificate
from tests.support.internet import libraries, program

pytestmark = [pytest.mark.machines, pytest.mark.timeout(3600)]

NAME, AUTHORITY = "shop.example.org", "ca.example.org"
STAND_INS = (PYTHON, POSTGRES, REDIS)
PROVIDER = """
useradd --create-home --shell /bin/bash ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann
mkdir /home/ann/.ssh; echo '{key}' >/home/ann/.ssh/authorized_keys; chown -R ann: /home/ann
echo nameserver {gateway} >/etc/resolv.conf
until systemctl is-active --quiet ssh; do sleep 1; done
"""
"""What a provider does to a new machine."""
COMPUTER = """
mount -t tmpfs none /run
for each in /opt /var/lib; do [ ! -e $each/shoal ] || mount -t tmpfs none $each; done
mount --bind ../hosts /etc/hosts
shoal() {
    case "$1 $2" in
    "playground exec") "${@:5}" ;;
    playground*) ;;
    *) command shoal "$@" ;;
    esac
}
"""
"""The reader's computer runs no engine, and is the client outside the cluster. The test works the power."""
KNOT = """\
server:
  listen: {gateway}@53
  rundir: {folder}
database:
  storage: {folder}
zone:
  - domain: example.org
    file: {folder}/zone
"""


@pytest.fixture
def hosts(records: Path) -> Iterator[Group]:
    """Three machines as they come, with the tutorial's host names."""
    for image in STAND_INS:
        image.archive()  # their packages can't be fetched from the machines' LAN
    with workshop(), scratch() as disks:
        machines = [Machine(number, bare_image(), disks, records) for number in (1, 2, 3)]
        for number, machine in enumerate(machines, 1):
            machine.name = f"host{number}"
        with Group(*machines) as group:
            group.start()
            yield group


@contextmanager
def internet(hosts: Group, folder: Path) -> Iterator[None]:
    """A name server in which the shop's name points at the machines, and a certificate authority."""
    records = [f"{AUTHORITY}. A {GATEWAY}", *(f"{NAME}. A {each.address}" for each in hosts.machines)]
    (folder / "zone").write_text("\n".join(["$TTL 1", "@ SOA ca ops 1 60 60 60 1", "@ NS ca", *records, ""]))
    (folder / "knot.conf").write_text(KNOT.format(gateway=GATEWAY, folder=folder))
    (folder / "ca.pem").write_text(certificate(AUTHORITY, time.time_ns()))
    pebble = {
        **{"listenAddress": f"{GATEWAY}:14000", "managementListenAddress": f"{GATEWAY}:14001"},
        **{"certificate": "ca.pem", "privateKey": "ca.pem", "httpPort": 80, "tlsPort": 443},
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": pebble}))
    servers = {"knotd": "-c knot.conf", "pebble": f"-config pebble.json -dnsserver {GATEWAY}:53"}
    with ExitStack() as stack:
        for name, arguments in servers.items():
            path = program(name)
            assert path, f"there is no {name}: setup/tests unpacks it"
            log = stack.enter_context((folder / f"{name}.log").open("w"))
            environment = {"LD_LIBRARY_PATH": libraries(path), "PEBBLE_VA_NOSLEEP": "1"}
            command = [path, *arguments.split()]
            server = subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)
            stack.enter_context(server)
            stack.callback(server.terminate)
        yield


def at_the_computer(hosts: Group, folder: Path) -> Reader:
    """A reader who has the `shoal` command and the shop's folder, and logs in on the machines as ann."""
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / "key"))
    hosts.run(PROVIDER.format(key=(folder / "key.pub").read_text().strip(), gateway=GATEWAY))
    options = (
        f"-F none -i {folder}/key -o UserKnownHostsFile={folder}/known -o StrictHostKeyChecking=accept-new"
    )
    (folder / "bin").mkdir()
    (folder / "bin/ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh {options} -o LogLevel=ERROR "$@"\n')
    (folder / "bin/ssh").chmod(0o755)
    names = [f"{GATEWAY} {AUTHORITY}\n", *(f"{each.address} {each.name}\n" for each in hosts.machines)]
    (folder / "hosts").write_text("".join(names))
    environment = {"PATH": f"{folder}/bin:{Path(sys.executable).parent}:/usr/bin:/bin", "TMPDIR": str(folder)}
    shell = ("unshare", "--mount", "bash", "--norc", "--noprofile")
    reader = Reader(shell, environment, folder, seconds=1200)
    reader.run(f"{COMPUTER}\nln -s {ROOT}/examples .")
    return reader


def steps() -> list[str]:
    """The commands of the numbered steps for real machines, with this test's names."""
    section = "\n".join(line for _, line in prose(TUTORIAL)).partition("## On real machines")[2]
    text = "\n".join(re.findall(r"^\d\. `([^`]+)`", section, re.MULTILINE))
    for theirs, ours in {
        "USER@ONE USER@TWO USER@THREE": "ann@host1 ann@host2 ann@host3",
        "letsencrypt": f"https://{AUTHORITY}:14000/dir --acme-ca-file $TMPDIR/ca.pem",
        "your.name": NAME,
        "shoal deploy": "shoal deploy --yes --resolve-image never",
    }.items():
        assert theirs in text
        text = text.replace(theirs, ours)
    return text.splitlines()


def between(first: str, end: str) -> list[Block]:
    """The tutorial's blocks from the one that begins so, up to the one that begins otherwise."""
    every = blocks(TUTORIAL)
    start, stop = ([each.text.startswith(words) for each in every].index(True) for words in (first, end))
    return every[start:stop]


def follow(reader: Reader, section: list[Block]) -> None:
    """Type the blocks, and compare what they print."""
    for block in section:
        print(f"{time.strftime('%X')} {block.place}")
        if block.language == "console":
            assert not (wrong := list(reader.compare(block.text))), "\n".join([block.place, *wrong])
        else:
            reader.run(block.text)


def test_the_shop_on_bare_machines(hosts: Group, tmp_path: Path) -> None:
    assert hosts.run("for each in python3 crun conmon nft; do command -v $each || true; done") == [""] * 3
    add, *deployment = steps()
    with internet(hosts, tmp_path), closing(at_the_computer(hosts, tmp_path)) as reader:
        print(reader.run(add))
        follow(reader, between("$ shoal node ls", "$ python -m shoal.tools.demo.offline"))
        for archive in (image.archive() for image in STAND_INS):
            hosts.each(lambda machine, archive=archive: machine.put(archive, "/var/tmp/image.tar"))
            hosts.run("shoal image load --input /var/tmp/image.tar")
        follow(reader, between("folder=", "shoal ingress enable"))
        reader.run("export COPY_EVERY=5s FAILOVER_AFTER=20s")
        print(printed := reader.run("\n".join(deployment)))
        assert f"https://{NAME}/" in printed
        reader.run(f"curl -fsS --cacert $TMPDIR/ca.pem https://{AUTHORITY}:14001/roots/0 >shop.crt")
        follow(reader, between("visit()", "lost="))
        lost = lose_the_database(hosts, reader)
        follow(reader, between("$ visit $other / --retry", "shoal playground start"))
        lost.start()
        lost.run("until shoal node ls; do sleep 1; done")  # `playground start` waits for shoald, too
        hosts.run(f"mkdir -p {reader.run('echo $folder').strip()}")
        follow(reader, between("shoal playground start", "shoal playground down"))


def lose_the_database(hosts: Group, reader: Reader) -> Machine:
    """Cut the power of the database's machine, and return it. The updates took longer than a copy."""
    follow(reader, between("lost=", "$ visit $other / --retry"))
    name = reader.run("echo $lost").strip()
    (lost,) = (each for each in hosts.machines if each.name == name)
    lost.cut_power()
    return lost
