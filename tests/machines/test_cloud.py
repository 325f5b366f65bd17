"""Machines in a network laid out as a cloud's reach all that they reached before Shoal came.

The tests are the gateway of 10.0.5.0/24, and all that is behind it: the resolver, the client, the database.
"""

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from tests.machines.cluster import WAIT_SECONDS, Cluster
from tests.machines.conftest import Formed
from tests.machines.machine import Machine
from tests.support.cluster import eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(3600)]

GATEWAY, RESOLVER, CLIENT, DATABASE = "10.0.5.1", "10.0.0.2", "10.0.0.77", "10.0.1.50"
HOSTS = ("10.0.5.11", "10.0.5.12")
ASK = "python3 -c \"import urllib.request as r; print(r.urlopen('http://db.test/').read().decode())\""


class Database(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"rows")


def resolve(listener: socket.socket, done: threading.Event) -> None:
    """Answer every question for an IPv4 address with the database's."""
    while not done.is_set():
        with suppress(TimeoutError):
            data, client = listener.recvfrom(4096)
            answer = dns.message.make_response(query := dns.message.from_wire(data))
            if query.question[0].rdtype == dns.rdatatype.A:
                answer.answer.append(dns.rrset.from_text(query.question[0].name, 0, "IN", "A", DATABASE))
            listener.sendto(answer.to_wire(), client)


@contextmanager
def cloud(machines: Cluster) -> Iterator[None]:
    """Move the machines into the cloud's network, and serve what is behind their gateway."""
    script = [f"ip address add {GATEWAY}/24 dev lan"]
    script += [f"ip address add {each} dev lo" for each in (RESOLVER, CLIENT, DATABASE)]
    subprocess.run(["sh", "-euc", "; ".join(script)], check=True)
    for machine, address in zip(machines.machines, HOSTS, strict=True):
        machine.run(
            f"ip address flush dev vec0; ip address add {address}/24 dev vec0;"
            f"ip route add default via {GATEWAY};"
            f"rm -f /etc/resolv.conf; echo nameserver {RESOLVER} >/etc/resolv.conf"
        )
    done = threading.Event()
    with socket.socket(type=socket.SOCK_DGRAM) as listener, HTTPServer((DATABASE, 80), Database) as database:
        listener.bind((RESOLVER, 53))
        listener.settimeout(0.2)
        threads = [
            threading.Thread(target=resolve, args=(listener, done)),
            threading.Thread(target=database.serve_forever),
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            done.set()
            database.shutdown()
            for thread in threads:
                thread.join()


def test_the_hosts_reach_all_that_they_reached_before(machines: Formed, tmp_path: Path) -> None:
    hosts = machines.cluster
    hosts.each(Machine.reset)
    hosts.start()
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    hosts.run(
        f"mkdir -p /root/.ssh; echo '{key.with_suffix('.pub').read_text()}' >>/root/.ssh/authorized_keys"
    )
    options = (
        f"-F none -b {CLIENT} -i {key} -o UserKnownHostsFile={tmp_path}/known -o StrictHostKeyChecking=no"
    )
    (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh {options} "$@"\n')
    (tmp_path / "ssh").chmod(0o755)
    environment = {
        "PATH": f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "SHOAL_HOST": f"ssh://root@{HOSTS[0]}",
    }

    def client(script: str) -> str:
        done = subprocess.run(
            ["sh", "-euc", script], env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout.strip()

    def check() -> None:
        for address in HOSTS:
            assert client(f"ssh root@{address} 'echo $SSH_CLIENT'").split()[0] == CLIENT
        assert hosts.run(ASK) == ["rows"] * 2

    def serve(name: str, networks: list[str]) -> None:
        flags = " ".join(f"--network {each}" for each in networks)
        create = f"docker service create --detach --no-resolve-image --mode global --name {name}"
        hosts.manager.run(f"{create} {flags} web httpd -f -h /srv")
        eventually(
            f"{name} runs", lambda: all(hosts.run(f"docker ps -q -f name={name}")), 2 * WAIT_SECONDS, 2
        )

    with cloud(hosts):
        check()
        client(f"shoal node add {' '.join(f'root@{each}' for each in HOSTS)}")
        check()
        hosts.run("docker load --input /srv/images/*.tar")
        hosts.manager.run("for n in $(seq 20); do docker network create --driver overlay n$n; done")
        serve("chosen", [f"n{number}" for number in range(1, 21)])
        check()
        from_a_task = "docker exec $(docker ps -q -f name=chosen) timeout 20 wget -q -O - http://db.test/"
        assert hosts.run(from_a_task) == ["rows"] * 2

        for name, subnet in (("first", "10.0.0.0/24"), ("second", "10.0.1.0/24")):
            warned = hosts.manager.run(f"shoal network create --driver overlay --subnet {subnet} {name}")
            assert "overlaps" in warned
        serve("named", ["first", "second"])
        check()
        assert hosts.run(from_a_task) == ["rows"] * 2
        assert f"overlaps the name server {RESOLVER}" in hosts.worker.run("shoal doctor || true")
