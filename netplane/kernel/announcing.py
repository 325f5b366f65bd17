"""Announces an address on a LAN, and probes whether another machine has it.

IPv4 uses ARP (RFC 5227), and IPv6 neighbour discovery (RFC 4861 and 4862). Frames are built whole, so that
neither needs a source address of the host's.
"""

import select
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address

from netplane.errors import NetworkError

PROBE_SECONDS = 0.1
_ARP, _IPV6, _ETHERNET, _ICMP6 = 0x0806, 0x86DD, 1, 58
_REQUEST, _REPLY, _SOLICITATION, _ADVERTISEMENT = 1, 2, 135, 136
_OVERRIDE = 0x20 << 24
_ALL_NODES, _SOLICITED = ip_address("ff02::1").packed, ip_address("ff02::1:ff00:0").packed[:13]


def announcements(ip: bytes, mac: bytes) -> list[bytes]:
    """Return the frames that tell neighbours the address's new place. Some heed ARP requests only, and some
    replies only."""
    if len(ip) == 4:
        return [_arp(_REQUEST, mac, ip, bytes(6), ip), _arp(_REPLY, mac, ip, mac, ip)]
    return [_icmp6(_ADVERTISEMENT, mac, ip, _ALL_NODES, struct.pack("!I", _OVERRIDE) + ip + b"\2\1" + mac)]


def probe(ip: bytes, mac: bytes) -> bytes:
    """Return the frame that asks who has the address, and changes no neighbour's cache."""
    if len(ip) == 4:
        return _arp(_REQUEST, mac, bytes(4), bytes(6), ip)
    return _icmp6(_SOLICITATION, mac, bytes(16), _SOLICITED + ip[13:], bytes(4) + ip)


def claims(frame: bytes, ip: bytes) -> bool:
    """Return whether the sender of a frame of the address's protocol says that it has the address."""
    if len(ip) == 4:
        return frame[28:32] == ip
    return frame[20:21] + frame[54:55] == bytes((_ICMP6, _ADVERTISEMENT)) and frame[62:78] == ip


def _arp(operation: int, mac: bytes, sender: bytes, target_mac: bytes, target: bytes) -> bytes:
    header = struct.pack("!HHHBBH", _ARP, _ETHERNET, 0x0800, 6, 4, operation)
    return b"\xff" * 6 + mac + header + mac + sender + target_mac + target


def _icmp6(kind: int, mac: bytes, source: bytes, group: bytes, body: bytes) -> bytes:
    length = 4 + len(body)
    summed = source + group + struct.pack("!IIBxxx", length, _ICMP6, kind) + body
    checksum = -int.from_bytes(summed, "big") % 0xFFFF  # 2**16 is 1 in this modulus, so the words add up
    header = struct.pack("!HIHBB", _IPV6, 6 << 28, length, _ICMP6, 255) + source + group
    return b"\x33\x33" + group[12:] + mac + header + struct.pack("!BxH", kind, checksum) + body


def announce(address: str, index: int) -> None:
    """Tell the neighbours on a link that this host has the address. Raises NetworkError."""
    ip = ip_address(address).packed
    with _link(ip, index) as (link, mac):
        for frame in announcements(ip, mac):
            link.send(frame)


def other_holder(address: str, index: int) -> str:
    """Return the MAC of another machine on the link that has the address, or "" after PROBE_SECONDS. Raises
    NetworkError."""
    ip = ip_address(address).packed
    with _link(ip, index) as (link, mac):
        link.send(probe(ip, mac))
        until, arrivals = time.monotonic() + PROBE_SECONDS, select.poll()
        arrivals.register(link, select.POLLIN)
        while (left := until - time.monotonic()) > 0 and arrivals.poll(1000 * left):
            frame = link.recv(128)
            if claims(frame, ip) and frame[6:12] != mac:
                return frame[6:12].hex(":")
    return ""


@contextmanager
def _link(ip: bytes, index: int) -> Iterator[tuple[socket.socket, bytes]]:
    try:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as link:
            link.bind((socket.if_indextoname(index), _ARP if len(ip) == 4 else _IPV6))
            link.settimeout(PROBE_SECONDS)
            name, _, _, hardware, mac = link.getsockname()
            if hardware != _ETHERNET:
                raise NetworkError(f"its interface {name} is no Ethernet: give --command")
            yield link, mac
    except OSError as error:
        raise NetworkError(f"it can't announce the address: {error}") from error
