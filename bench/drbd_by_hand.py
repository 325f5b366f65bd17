"""DRBD is set up here as an administrator would: a resource file, `drbdadm`, protocol C and ext4.

The file is outside of /etc, where Shoal would take it for a reason to leave DRBD to others. It names no
handlers, so the resource loses nothing when Shoal turns the module's helper off.
"""

import shlex
from collections.abc import Sequence

from tests.machines.machine import Machine
from tests.support.cluster import eventually

_HOME = "/srv/by-hand"
_FIRST_PORT = 7788
_CONNECT_SECONDS = 60
_WIREGUARD = "by-hand"
_WIREGUARD_PORT = 51820
_PYTHON = """/opt/shoal/current/bin/python -c {}"""
_TUNNEL_START = f"""
from netplane.encryption.wireguard import Kernel
Kernel().create("{_WIREGUARD}")
Kernel().configure("{_WIREGUARD}", {_WIREGUARD_PORT})
print(Kernel().read("{_WIREGUARD}").key.hex())
"""


def volume(pair: Sequence[Machine], addresses: Sequence[str], minor: int, size: int) -> str:
    """Mirror a new file system between two addresses; return an empty folder in it, on the first machine.

    As with Shoal, data and metadata are in preallocated files on loop devices with direct I/O.
    """
    home = f"{_HOME}/{minor}"
    drbdadm = f"drbdadm --config-file {home}/drbd.conf"
    hosts = ""
    for machine, address in zip(pair, addresses, strict=True):
        data, metadata = machine.run(
            f"mkdir -p {home}/mounted; cd {home}; fallocate -l {size} data; fallocate -l 2M metadata; "
            "for each in data metadata; do losetup --find --show --direct-io=on $each; done"
        ).split()
        family = f"ipv6 [{address}]" if ":" in address else address
        hosts += (
            f"on {machine.name} {{ device /dev/drbd{minor}; disk {data}; meta-disk {metadata}; "
            f"address {family}:{_FIRST_PORT + minor}; }}\n"
        )
    text = f"global {{ usage-count no; }}\nresource r{minor} {{\nnet {{ protocol C; }}\n{hosts}}}\n"
    for machine in pair:
        machine.run(
            f"printf %s {shlex.quote(text)} >{home}/drbd.conf; "
            f"{drbdadm} create-md --force all; {drbdadm} up all"
        )
    primary = pair[0]
    eventually(
        "DRBD is connected", lambda: primary.run(f"{drbdadm} cstate all") == "Connected", _CONNECT_SECONDS, 1
    )
    primary.run(
        f"{drbdadm} -- --clear-bitmap new-current-uuid r{minor}/0; {drbdadm} primary all; "
        # A discard would make the files sparse, and a lazy start would write during the measurement.
        f"mkfs.ext4 -q -E nodiscard,lazy_itable_init=0 /dev/drbd{minor}; "
        f"mount /dev/drbd{minor} {home}/mounted; mkdir {home}/mounted/data"
    )
    return f"{home}/mounted/data"


def tunnel(pair: Sequence[Machine]) -> list[str]:
    """Join two machines by the kernel's WireGuard with its default MTU; return their addresses inside."""
    inside = ["fd00:b::1", "fd00:b::2"]
    keys = [machine.run(_PYTHON.format(shlex.quote(_TUNNEL_START))) for machine in pair]
    for here, there in ((0, 1), (1, 0)):
        peer = (
            f"bytes.fromhex({keys[there]!r}), {pair[there].address!r}, {_WIREGUARD_PORT}, {inside[there]!r}"
        )
        meet = (
            "from netplane.encryption.wireguard import Kernel, Peer\n"
            f"Kernel().change({_WIREGUARD!r}, [], [Peer({peer})], [])"
        )
        pair[here].run(
            f"{_PYTHON.format(shlex.quote(meet))}; "
            f"ip address add {inside[here]}/64 dev {_WIREGUARD} nodad; ip link set {_WIREGUARD} up"
        )
    return inside
