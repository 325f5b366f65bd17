"""What the fast path's programs make of single frames, held against RFC 7348. The kernel runs them in a
namespace of their own, and sends nothing."""

import os
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from netplane.kernel import fast_path, netns
from netplane.kernel.bpf import kernel as bpf
from netplane.kernel.bpf import vxlan

pytestmark = pytest.mark.host

Run = Callable[[str, bytes], tuple[int, bytes]]

NODE, PEER, PORT, VNI = "192.0.2.1", "192.0.2.2", 4789, 0xABCDEF
HERE, NEIGHBOUR, THERE, NOBODY = "10.0.1.200", "10.0.1.201", "10.0.1.250", "10.0.1.9"
LOOPBACK, LINK = 1, 50
UNDERLAY = f"""
echo 1 > /proc/sys/net/ipv4/ip_forward
ip link add eth0 index {LINK} type veth peer name wire
for each in lo eth0 wire; do ip link set $each up; done
ip address add {NODE}/24 dev eth0
ip neighbour add {PEER} lladdr 02:00:00:00:00:02 dev eth0
"""


@pytest.fixture(scope="module")
def run() -> Iterator[Run]:
    """Runs the program that sends, or the one that receives."""
    if why := fast_path.missing(receiving=True):
        pytest.skip(f"no eBPF here: {why}")
    with ThreadPoolExecutor(1, initializer=netns.leave) as thread, ExitStack() as stack:
        thread.submit(subprocess.run, ["sh", "-ec", UNDERLAY], check=True).result()
        places, here = bpf.make_map("places", 8, vxlan.PLACE_SIZE, 8), bpf.make_map("here", 8, 4, 8)
        stack.callback(places.close)
        stack.callback(here.close)
        places.put(vxlan.key(VNI, THERE), vxlan.place(PEER))
        here.put(vxlan.key(VNI, HERE), struct.pack("=I", LOOPBACK))
        here.put(vxlan.key(VNI, NEIGHBOUR), struct.pack("=I", 77))
        end, maps = (
            vxlan.TunnelEndpoint(NODE, PORT, LINK),
            {"places": places.descriptor, "here": here.descriptor},
        )
        codes = {"send": vxlan.encapsulate(end, VNI, of_container=True), "receive": vxlan.decapsulate(end)}
        programs = {}
        for name, code in codes.items():
            programs[name] = bpf.load_program(name, code.assemble(maps), kind=bpf.SCHED_CLS)
            stack.callback(os.close, programs[name])
        yield lambda name, frame: thread.submit(bpf.run, programs[name], frame).result()


def ip(source: str, to: str, content: bytes, protocol: int = 17, tos: int = 0, id: int = 0) -> bytes:
    addresses = socket.inet_aton(source) + socket.inet_aton(to)
    head = struct.pack(">BBHHHBB", 0x45, tos, 20 + len(content), id, 0, 64, protocol)
    return head + struct.pack(">H", -int.from_bytes(head + addresses) % 0xFFFF) + addresses + content


def frame(source: str, to: str, content: bytes = bytes(20), protocol: int = 6, tos: int = 0) -> bytes:
    macs = b"".join(b"\x02\x42" + socket.inet_aton(each) for each in (to, source))
    return macs + b"\x08\x00" + ip(source, to, content, protocol, tos)


def datagram(inner: bytes, source_port: int = 50000) -> bytes:
    return struct.pack(">HHHHII", source_port, PORT, 16 + len(inner), 0, 1 << 27, VNI << 8) + inner


def arriving(inner: bytes, tos: int = 0) -> bytes:
    return bytes(12) + b"\x08\x00" + ip(PEER, NODE, datagram(inner), tos=tos)


def changed(whole: bytes, place: int, bits: int = 1) -> bytes:
    return whole[:place] + bytes([whole[place] ^ bits]) + whole[place + 1 :]


@settings(deadline=None)
@given(st.binary(min_size=8, max_size=1430), st.sampled_from((6, 17)), st.integers(0, 255))
def test_headers_are_added_and_removed(run: Run, content: bytes, protocol: int, tos: int) -> None:
    inner = frame(HERE, THERE, content, protocol, tos)
    answer, sent = run("send", inner)
    id, source_port = int.from_bytes(sent[18:20]), int.from_bytes(sent[34:36])
    assert answer == vxlan.REDIRECT
    assert sent[14:] == ip(NODE, PEER, datagram(inner, source_port), tos=tos & 3, id=id)
    assert source_port >= 49152
    back = frame(THERE, HERE, content, protocol, tos)
    assert run("receive", arriving(back)) == (vxlan.REDIRECT, back)


def test_the_link_must_carry_it(run: Run) -> None:
    answers = [run("send", frame(HERE, THERE, bytes(size)))[0] for size in (1430, 1431)]
    assert answers == [vxlan.REDIRECT, vxlan.PASS]


def test_a_container_sends_as_itself_only(run: Run) -> None:
    good = frame(HERE, THERE)
    others = [frame(NEIGHBOUR, THERE), frame(NOBODY, THERE), frame(HERE, NOBODY), frame(HERE, NEIGHBOUR)]
    # MACs, type, version; fragment, protocol; the source's address.
    others += [changed(good, place) for place in (*range(15), 20, 21, 23, *range(26, 30))]
    others += [good[:size] for size in range(34, 42)]
    for each in others:
        assert run("send", each) == (vxlan.PASS, each)


def test_only_frames_of_the_node_that_has_their_source_are_taken(run: Run) -> None:
    good = arriving(frame(THERE, HERE))
    others = [arriving(frame(NEIGHBOUR, HERE)), arriving(frame(THERE, HERE), tos=3), good + b"\0"]
    # Every byte that says who, where, what or how long; not ids, checksums and the sender's port.
    places = (
        *range(6),
        12,
        13,
        14,
        16,
        17,
        20,
        21,
        23,
        *range(26, 34),
        *range(36, 40),
        *range(42, 65),
        70,
        71,
        73,
    )
    others += [changed(good, place, 2) for place in places]
    others += [good[:size] for size in range(34, len(good))]
    for each in others:
        assert run("receive", each) == (vxlan.PASS, each)
