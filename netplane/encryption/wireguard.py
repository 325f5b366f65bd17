"""Drives WireGuard devices: the kernel's, or wireguard-go's with one process for each.

Both report their peers and accept changes. A private key is generated here, passed to the device and
forgotten: it is never on disk. A wireguard-go device and its process live as long as each other; neither
needs shoald.
"""

import base64
import binascii
import logging
import shutil
import socket
import subprocess
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from pyroute2.netlink.exceptions import NetlinkError as RouteError
from pyroute2.netlink.generic.wireguard import WireGuard

from netplane.errors import NetworkError
from netplane.kernel import tunnel_links

log = logging.getLogger("shoal.netplane")

KERNEL, USERSPACE = "kernel", "userspace"
PROGRAM = "wireguard-go"
_SOCKETS = Path("/var/run/wireguard")
_TUN = Path("/dev/net/tun")
_PROBE = "shsprobe"
_TIMEOUT = 5.0
KEEPALIVE_SECONDS = 15
"""An idle tunnel sends a packet this often: NATs and firewalls may forget a UDP flow after 30 s.

A new peer gets its first keepalive at once, which begins the handshake. If both ends begin at the same time,
both attempts fail, and WireGuard repeats each after 5 s and a random delay. The interval must be longer than
that: a keepalive has no random delay, so the attempts that it begins would collide again and again.
"""


@dataclass(frozen=True)
class Peer:
    """A peer is a tunnel's remote end. `key`: its 32-byte public key; `inside`: its address in the tunnel."""

    key: bytes
    address: str
    port: int
    inside: str
    keep_endpoint: bool = False
    """If set, a change leaves the endpoint that the device has, which it may have learned from packets."""
    prefix: int = 128
    """The peer has all addresses that share this many bits with `inside`."""


@dataclass
class Device:
    """This is a device's state. `handshakes` maps a public key to its last handshake in s; 0: never."""

    key: bytes
    port: int
    inside: dict[bytes, str] = field(default_factory=dict)  # public key → the peer's address in the tunnel
    handshakes: dict[bytes, int] = field(default_factory=dict)
    endpoints: dict[bytes, tuple[str, int]] = field(default_factory=dict)  # where it sends to each peer


class Method(Protocol):
    """A WireGuard implementation manages devices. Raises NetworkError, or OSError if a device is silent."""

    name: str
    kind: str
    """This is the kernel's name for the link type."""

    def create(self, device: str) -> None:
        """Make a device that is down and has no key."""

    def configure(self, device: str, port: int) -> None:
        """Give a device a new key pair, and its port."""

    def change(
        self, device: str, gone: Sequence[bytes], new: Sequence[Peer], changed: Sequence[Peer]
    ) -> None:
        """Remove the peers in `gone`, add the `new` ones, and update the others' endpoint or keepalive.

        Changed peers keep their sessions and addresses: removing an address even briefly loses packets.
        """

    def read(self, device: str) -> Device:
        """Return the device's key, port, peers and handshakes."""


def new_private_key() -> bytes:
    """Generate a private key from the system's source of randomness."""
    return X25519PrivateKey.generate().private_bytes_raw()


def public_key(private: bytes) -> bytes:
    """Return the public key of a private key."""
    return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw()


def text_of(key: bytes) -> str:
    """Encode a key in base64, as WireGuard's tools do."""
    return base64.b64encode(key).decode()


def key_of(text: str) -> bytes | None:
    """Decode a base64 key; return None if it is invalid."""
    try:
        key = base64.b64decode(text, validate=True)
        X25519PublicKey.from_public_bytes(key)
    except (binascii.Error, ValueError):
        return None
    return key if any(key) else None


def find_method() -> tuple[Method | None, str]:
    """Return this machine's WireGuard implementation, or None and the reason why it has none."""
    if not Path("/proc/sys/net/ipv6").exists():
        return None, "the kernel has no IPv6, which the tunnels use inside (boot without ipv6.disable=1)"
    if _in_kernel():
        return Kernel(), ""
    if shutil.which(PROGRAM) is None:
        return None, (
            "neither kernel nor system has WireGuard: `modprobe wireguard` (kernels from 5.6 have it), "
            "or install wireguard-go"
        )
    if not _TUN.exists():
        return None, f"wireguard-go needs {_TUN}, which is not here: `modprobe tun`"
    return Userspace(), ""


def _in_kernel() -> bool:
    try:
        tunnel_links.add(_PROBE, "wireguard")
    except NetworkError as error:
        log.debug("the kernel has no WireGuard: %s", error)
        return False
    tunnel_links.delete(_PROBE)
    return True


class Kernel:
    """This implementation drives the kernel's WireGuard module over generic netlink."""

    name = KERNEL
    kind = "wireguard"

    def create(self, device: str) -> None:
        """Make a device that is down and has no key."""
        tunnel_links.add(device, self.kind)

    def configure(self, device: str, port: int) -> None:
        """Give a device a new key pair, and its port."""
        self._set(device, private_key=text_of(new_private_key()), listen_port=port)

    def change(
        self, device: str, gone: Sequence[bytes], new: Sequence[Peer], changed: Sequence[Peer]
    ) -> None:
        """Remove, add and update peers."""
        for key in gone:
            self._set(device, peer={"public_key": text_of(key), "remove": True})
        for peer in (*new, *changed):
            wanted: dict[str, Any] = {
                "public_key": text_of(peer.key),
                "persistent_keepalive": KEEPALIVE_SECONDS,
            }
            if not peer.keep_endpoint:
                wanted |= {"endpoint_addr": peer.address, "endpoint_port": peer.port}
            if peer in new:
                wanted["allowed_ips"] = [f"{peer.inside}/{peer.prefix}"]
            self._set(device, peer=wanted)

    def read(self, device: str) -> Device:
        """Return the device's key, port, peers and handshakes."""
        try:
            with WireGuard() as generic:
                parts = list(generic.info(device))
        except RouteError as error:
            raise NetworkError(f"asking {device}: {error}") from error
        state = Device(b"", 0)
        for part in parts:
            if public := part.get_attr("WGDEVICE_A_PUBLIC_KEY"):
                state.key = base64.b64decode(public)
            state.port = part.get_attr("WGDEVICE_A_LISTEN_PORT") or state.port
            for peer in part.get_attr("WGDEVICE_A_PEERS") or ():
                key = base64.b64decode(peer.get_attr("WGPEER_A_PUBLIC_KEY"))
                for allowed in peer.get_attr("WGPEER_A_ALLOWEDIPS") or ():
                    state.inside[key] = str(allowed["addr"]).partition("/")[0]
                last = peer.get_attr("WGPEER_A_LAST_HANDSHAKE_TIME") or {}
                # A peer that did not fit one message goes on in the next, with its key and addresses only.
                state.handshakes[key] = int(last.get("tv_sec", state.handshakes.get(key, 0)))
                if endpoint := peer.get_attr("WGPEER_A_ENDPOINT"):
                    state.endpoints[key] = str(endpoint["addr"]), int(endpoint["port"])
        return state

    @staticmethod
    def _set(device: str, **settings: Any) -> None:
        try:
            with WireGuard() as generic:
                generic.set(device, **settings)
        except RouteError as error:
            raise NetworkError(f"setting up {device}: {error}") from error


class Userspace:
    """This implementation drives wireguard-go through the text protocol of its control socket.

    Source: https://www.wireguard.com/xplatform/
    """

    name = USERSPACE
    kind = "tun"

    def create(self, device: str) -> None:
        """Start wireguard-go, which daemonizes once the device exists."""
        done = subprocess.run(
            [PROGRAM, device],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=_TIMEOUT,
            check=False,
            env={"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
            cwd="/",
        )
        if done.returncode:
            lines = done.stdout.decode(errors="replace").splitlines()
            said = [line for line in lines if line and line[0].isalnum()]  # it draws boxes, too
            raise NetworkError(f"{PROGRAM} {device} failed: {said[-1] if said else done.returncode}")

    def configure(self, device: str, port: int) -> None:
        """Give a device a new key pair, and its port."""
        self._set(device, [f"private_key={new_private_key().hex()}", f"listen_port={port}"])

    def change(
        self, device: str, gone: Sequence[bytes], new: Sequence[Peer], changed: Sequence[Peer]
    ) -> None:
        """Remove, add and update peers."""
        lines = [line for key in gone for line in (f"public_key={key.hex()}", "remove=true")]
        for peer in (*new, *changed):
            at = f"[{peer.address}]" if ":" in peer.address else peer.address
            # Keepalives that are switched on again begin with one at once.
            aimed = f"endpoint={at}:{peer.port}", "persistent_keepalive_interval=0"
            lines += [
                f"public_key={peer.key.hex()}",
                *(() if peer.keep_endpoint else aimed),
                f"persistent_keepalive_interval={KEEPALIVE_SECONDS}",
            ]
            if peer in new:
                lines.append(f"allowed_ip={peer.inside}/{peer.prefix}")
        if lines:
            self._set(device, lines)

    def read(self, device: str) -> Device:
        """Return the device's key, port, peers and handshakes."""
        state, key = Device(b"", 0), b""
        for name, value in self._ask(device, "get=1\n\n"):
            match name:
                case "private_key":
                    state.key = public_key(bytes.fromhex(value))
                case "listen_port":
                    state.port = int(value)
                case "public_key":
                    key = bytes.fromhex(value)
                    state.handshakes[key] = 0
                case "endpoint":
                    host, _, port = value.rpartition(":")
                    state.endpoints[key] = host.strip("[]"), int(port)
                case "allowed_ip":
                    state.inside[key] = value.partition("/")[0]
                case "last_handshake_time_sec":
                    state.handshakes[key] = int(value)
        return state

    def _set(self, device: str, lines: Iterable[str]) -> None:
        self._ask(device, "set=1\n" + "".join(f"{line}\n" for line in lines) + "\n")

    @staticmethod
    def _ask(device: str, request: str) -> list[tuple[str, str]]:
        """Send one request; its answer as (name, value). Raises NetworkError."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as control:
            control.settimeout(_TIMEOUT)
            try:
                control.connect(str(_SOCKETS / f"{device}.sock"))
                control.sendall(request.encode())
                answer = b""
                while not answer.endswith(b"\n\n") and (more := control.recv(1 << 16)):
                    answer += more
            except OSError as error:
                raise NetworkError(f"{PROGRAM} of {device} does not answer: {error}") from error
        pairs = [
            (name, value) for line in answer.decode().split("\n") for name, _, value in [line.partition("=")]
        ]
        errno = next((value for name, value in pairs if name == "errno"), "none")
        if errno != "0":
            raise NetworkError(f"{PROGRAM} of {device} refused a change (errno {errno})")
        return pairs
