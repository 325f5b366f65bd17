"""Knot, Pebble and systemd-resolved stand for the Internet in a playground; setup/tests unpacks them."""

import base64
import json
import os
import shlex
import shutil
import sys
import time
from pathlib import Path
from typing import Any

from shoal.tools.playground.layout import CLIENT, CLIENT_ADDRESS
from tests.support.certificates import certificate
from tests.support.cluster import Cluster, eventually

PROGRAMS = ("pebble", "knotd", "systemd-resolved")
TSIG_SECRET = base64.b64encode(b"t" * 32).decode()
EAB_KEY = base64.urlsafe_b64encode(b"\xfb" * 32).decode().rstrip("=")
STAGING, PRODUCTION = 14000, 14100
_KNOT = """\
server:
  listen: {address}@53
  rundir: {folder}
database:
  storage: {folder}
key:
  - id: shoal
    algorithm: hmac-sha256
    secret: {secret}
acl:
  - id: update
    key: shoal
    action: update
zone:
  - domain: shoal.test
    file: {folder}/zone
    acl: update
"""
_ZONE = """\
$ORIGIN shoal.test.
$TTL 1
@ SOA ns ops 1 60 60 60 1
@ NS ns
ns A {address}
ca A {address}
*.web A {node}
_acme-challenge.alias CNAME delegated
"""
_RESOLVED = """\
set -e
id systemd-resolve || {{ echo systemd-resolve:x:64990:64990::/:/bin/false >>/etc/passwd; }}
mkdir -p /etc/systemd /run/systemd
printf '%s\\n' '[Resolve]' DNS={address} FallbackDNS= LLMNR=no MulticastDNS=no >/etc/systemd/resolved.conf
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
"""


def program(name: str) -> Path | None:
    """Return where a program really lies."""
    path = f"{os.environ['PATH']}:{sys.prefix}/bin:/usr/sbin:/lib/systemd"
    return Path(found).resolve() if (found := shutil.which(name, path=path)) else None


def libraries(path: Path) -> str:
    """Return the LD_LIBRARY_PATH of the libraries that were unpacked with a program."""
    root = path.parents[3 if path.parts[-4:-2] == ("usr", "lib") else 2]
    patterns = ("usr/lib/*-linux-gnu", "usr/lib/*-linux-gnu/systemd", "lib/*-linux-gnu")
    return ":".join(str(each) for pattern in patterns for each in root.glob(pattern))


def directory(port: int) -> str:
    """Return the URL of a Pebble's directory."""
    return f"https://ca.shoal.test:{port}/dir"


class Internet:
    """The zone shoal.test leads *.web to host1. Two Pebbles check names by it; one demands a binding."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self._cluster, self.folder = cluster, folder
        self.ca = folder / "ca.pem"
        self.ca.write_text(certificate("ca.shoal.test", time.time_ns()))
        words = {"address": CLIENT_ADDRESS, "folder": folder, "node": cluster.address("host1")}
        (folder / "knot.conf").write_text(_KNOT.format(secret=TSIG_SECRET, **words))
        (folder / "zone").write_text(_ZONE.format(**words))
        self._start(CLIENT, "knotd", f"-c {folder}/knot.conf")
        for port in (STAGING, PRODUCTION):
            self._pebble(port)
        done = cluster.playground.run("host1", ["sh", "-c", _RESOLVED.format(**words)])
        assert done.returncode == 0, done.stderr
        self._start("host1", "systemd-resolved", "")
        ask = ["getent", "hosts", "ca.shoal.test"]
        eventually("host1 resolves names", lambda: cluster.playground.run("host1", ask).stdout)
        for port in (STAGING, PRODUCTION):
            eventually("Pebble answers", lambda port=port: self.get(port, "/dir"))

    def get(self, port: int, path: str, *options: str) -> str:
        """Return what a Pebble answers; its management is one port above its own."""
        there = ("--resolve", f"ca.shoal.test:{port}:{CLIENT_ADDRESS}", f"https://ca.shoal.test:{port}{path}")
        return self._cluster.from_client("curl", "-fs", "--cacert", str(self.ca), *options, *there).stdout

    def root(self, port: int) -> Path:
        """Return a file with the root of the certificates that a Pebble issues."""
        path = self.folder / f"root{port}.pem"
        path.write_text(self.get(port + 1, "/roots/0"))
        return path

    def _pebble(self, port: int) -> None:
        config: dict[str, Any] = {
            "listenAddress": f"{CLIENT_ADDRESS}:{port}",
            "managementListenAddress": f"{CLIENT_ADDRESS}:{port + 1}",
            "certificate": str(self.ca),
            "privateKey": str(self.ca),
            "httpPort": 80,
            "tlsPort": 443,
            "retryAfter": {"authz": 1, "order": 1},
            "externalAccountBindingRequired": port == PRODUCTION,
            "externalAccountMACKeys": {"shoal": EAB_KEY},
            "profiles": {
                "default": {"description": "90 days", "validityPeriod": 90 * 86400},
                "shortlived": {"description": "6 days", "validityPeriod": 6 * 86400},
            },
        }
        path = self.folder / f"pebble{port}.json"
        path.write_text(json.dumps({"pebble": config}))
        settings = "PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0"
        self._start(CLIENT, "pebble", f"-config {path} -dnsserver {CLIENT_ADDRESS}:53", settings)

    def _start(self, box: str, name: str, arguments: str, settings: str = "") -> None:
        """Run a program until the playground ends, with the libraries that were unpacked beside it."""
        path = program(name)
        assert path is not None
        command = f"LD_LIBRARY_PATH={shlex.quote(libraries(path))} {settings} setsid {path} {arguments}"
        self._cluster.playground.run(
            box, ["sh", "-c", f"{command} </dev/null >>{self.folder}/{name}.log 2>&1 &"]
        )
