"""Run trials side by side, each in a process and namespaces of its own, and print what they found as JSON.

`python -m shoal.tools.doctor.trials.runner SECONDS DATA_ROOT NAME…`, started by this package's `run`.
"""

import json
import os
import select
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from netplane.kernel import netns
from shoal.tools.doctor.trials import containers, network
from shoal.tools.doctor.trials.leftovers import sweep
from worker import syscalls

_NICE = 10  # containers and managers go first
_AT_ONCE = 4
_MAX_REASON_LENGTH = 500
"""Characters of a reason."""
TRIALS: Mapping[str, Callable[[Path], str]] = {
    "overlayfs": containers.overlayfs,
    "container": containers.container,
    "packet rules": network.host_rules,
    "service addresses": network.sandbox_rule_set,
    "published ports": network.mesh_rules,
    "vxlan": network.vxlan,
    "wireguard": network.wireguard_in_kernel,
    "wireguard-go": network.wireguard_go,
    "eBPF at connect()": network.connect_programs,
    "eBPF past bridges": network.past_bridges,
    "bridge filter": network.bridge_rules,
    "macvlan": network.macvlan,
    "ipvlan": network.ipvlan,
    "vlan": network.vlan,
    "sctp": network.sctp,
}
"""By the names that doctor reports. Each takes the data root, and returns or raises why it failed, or ""."""


def _begin(name: str, data_root: Path) -> int:
    """Start a trial; the end of a pipe that will have its reason, and nothing when it succeeds."""
    read_end, write_end = os.pipe()
    if os.fork():
        os.close(write_end)
        return read_end
    reason = "it broke off"
    try:
        os.dup2(os.open(os.devnull, os.O_RDWR), 2)
        os.dup2(2, 1)
        netns.leave()
        syscalls.unshare(syscalls.CLONE_NEWNS)
        syscalls.mount("", "/", "", syscalls.MS_REC | syscalls.MS_PRIVATE)
        reason = TRIALS[name](data_root)
    except BaseException as error:  # noqa: BLE001 - whatever it is, it is why the trial failed
        reason = str(error) or type(error).__name__
    finally:
        os.write(write_end, reason[:_MAX_REASON_LENGTH].encode())
        os._exit(0)


def main(seconds: float, data_root: Path, names: list[str]) -> dict[str, str]:
    """Run the trials, and return for each that ended in time why it failed, or ""."""
    os.nice(_NICE)
    sweep(data_root)
    deadline = time.monotonic() + seconds
    waiting, running = list(reversed(names)), dict[int, str]()
    results: dict[str, str] = {}
    said = dict.fromkeys(names, b"")
    while waiting or running:
        while waiting and len(running) < _AT_ONCE:
            name = waiting.pop()
            running[_begin(name, data_root)] = name
        ready, _, _ = select.select(list(running), [], [], max(0.0, deadline - time.monotonic()))
        if not ready:
            break
        for each in ready:
            part = os.read(each, 4096)
            said[running[each]] += part
            if not part:
                name = running.pop(each)
                results[name] = said[name].decode(errors="replace")
    return results


if __name__ == "__main__":
    result = main(float(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:])
    print(json.dumps(result), flush=True)
    os._exit(0)  # and with this process its namespace, and whatever a trial left running in it
