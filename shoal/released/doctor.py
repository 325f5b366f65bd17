"""Adapters for the doctor's checks, which took a probe, and now take what was found."""

from collections.abc import Callable
from typing import Annotated, TypeVar

from shoal import needs
from shoal.released.probe import FEATURES, Probe
from shoal.tools.doctor import checks
from shoal.tools.doctor import kernel as kernel_checks
from shoal.tools.doctor.machine import Machine, Place

T = TypeVar("T")

_TRIALS = {"nat": "packet rules"}
"""A feature that today's trials have under another name."""


def _has(probe: Probe, need: needs.Need) -> bool:
    if need.kind is needs.Kind.PROGRAM:
        return any(map(probe.program, need.names))
    return any(map(probe.library, need.names)) if need.kind is needs.Kind.LIBRARY else bool(need.found())


def _machine(probe: Probe) -> Machine:
    place, (mode, controllers) = Place(), probe.cgroups()
    ports = ("tcp", place.cluster_port), ("udp", place.data_port)
    tried = FEATURES if probe.root() else ()
    return Machine(
        root=probe.root(),
        capabilities=probe.capabilities(),
        kernel=probe.kernel(),
        tried={_TRIALS.get(name, name): probe.feature(name) or "" for name in tried},
        missing=[need for need in needs.needs() if not _has(probe, need)],
        packages=needs.manager(),
        runtimes=[name for name in ("crun", "runc") if probe.program(name)],
        cgroups=mode,
        limits={name: "absent" for name in ("memory", "cpu", "pids") if name not in controllers},
        landlock=probe.landlock(),
        seccomp=probe.seccomp(),
        managers=probe.managers(),
        ports_taken={f"{port}/{kind}": "a process" for kind, port in ports if probe.port_taken(kind, port)},
        legacy_iptables=probe.legacy_iptables(),
        free=probe.free_bytes(place.data_root),
        clock=probe.clock_synchronised() is not False,
    )


def _with_probe(check: Callable[[Machine], T]) -> Callable[[Probe], T]:
    def adapter(probe: Annotated[object, lambda given: hasattr(given, "feature")]) -> T:
        return check(_machine(probe))  # type: ignore[arg-type]  # any class with the methods will do

    return adapter


examine = _with_probe(checks.examine)
manager = _with_probe(checks.manager)
ports = _with_probe(checks.ports)
privileges = _with_probe(checks.privileges)
resources = _with_probe(checks.resources)
tools = _with_probe(checks.tools)
cgroups = _with_probe(kernel_checks.cgroups)
encryption = _with_probe(kernel_checks._encryption)
kernel = _with_probe(kernel_checks.kernel)
