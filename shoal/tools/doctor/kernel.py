"""These checks turn the trials of the kernel, conmon and crun into findings with remedies."""

from collections.abc import Iterator
from dataclasses import dataclass

from shoal.tools.doctor.findings import Finding, Level
from shoal.tools.doctor.machine import Machine
from shoal.tools.doctor.trials import ON_OVERLAY

_OLDEST = 5, 10


_NFTABLES = frozenset({"libnftables.so.1"})


@dataclass(frozen=True)
class _Trial:
    """What a failure means. `modules` of the kernel may be to load."""

    name: str
    required: bool
    cost: str
    modules: str = ""
    remedy: str = ""
    tools: frozenset[str] = frozenset()
    """Where one of these is missing, which is told elsewhere, a failure says nothing new."""
    after: str = ""
    """Nor where this trial fails."""


_TRIALS = (
    _Trial("overlayfs", True, "no container can start", "overlay"),
    _Trial(
        "container",
        True,
        "no container can start",
        remedy="see what is said of conmon and crun under `tools`, or install them anew",
        tools=frozenset({"conmon", "crun"}),
        after="overlayfs",
    ),
    _Trial(
        "packet rules",
        True,
        "no container networks, no published ports",
        "nf_tables nft_nat nft_masq nft_fib",
        tools=_NFTABLES,
    ),
    _Trial("service addresses", True, "services can't reach each other by name", "nft_nat nft_numgen"),
    _Trial("vxlan", True, "no overlay networks, so services can't talk across hosts", "vxlan bridge veth"),
    _Trial(
        "published ports",
        False,
        "tasks of services that publish a port on all nodes can't start here; `mode=host` works",
        "nf_tables_netdev sch_ingress cls_bpf",
    ),
    _Trial(
        "eBPF at connect()",
        False,
        "new TCP connections to service addresses are led by nftables alone, which costs a little more",
        remedy="use a kernel from 5.14 with CONFIG_CGROUP_BPF, and mount cgroup2",
    ),
    _Trial(
        "eBPF past bridges",
        False,
        "packets from other nodes reach containers over a bridge, which costs a little more",
        remedy="use a kernel from 6.7",
    ),
    _Trial(
        "bridge filter",
        False,
        "what containers send is not checked for addresses of others; the playground can't make partitions",
        "nf_tables_bridge",
        tools=_NFTABLES,
    ),
    _Trial("macvlan", False, "no macvlan networks", "macvlan"),
    _Trial("ipvlan", False, "no ipvlan networks", "ipvlan"),
    _Trial("vlan", False, "macvlan and ipvlan networks can't be on a VLAN (parent eth0.7)", "8021q"),
    _Trial("sctp", False, "containers can't speak SCTP, so publishing its ports is of no use", "sctp"),
)
_WIREGUARD, _WIREGUARD_GO = "wireguard", "wireguard-go"
TRIALS = (*(each.name for each in _TRIALS), _WIREGUARD, _WIREGUARD_GO)
"""`shoal.tools.doctor.trials` is asked to run these trials."""

_FULL_KERNELS = {
    "ubuntu": "`apt-get install linux-modules-extra-$(uname -r)`",
    "debian": "`apt-get install linux-image-$(dpkg --print-architecture)`, and reboot",
    "fedora": "`dnf install kernel-modules kernel-modules-extra`",
    "rhel": "`dnf install kernel-modules kernel-modules-extra`",
    "suse": "`zypper install kernel-default`",
    "alpine": "`apk add linux-lts`",
}
_LIMITS = {
    "memory": "memory limits",
    "cpu": "CPU limits",
    "pids": "process limits",
    "cpuset": "pinning to CPUs",
    "io": "limits of block I/O",
}


def kernel(machine: Machine) -> Iterator[Finding]:
    """Check the kernel's version, and the results of the trials of the kernel and the runtime."""
    name = ".".join(map(str, machine.kernel))
    if machine.kernel < _OLDEST:
        oldest = ".".join(map(str, _OLDEST))
        cost = f"older than {oldest}, which nothing is tested on"
        yield Finding("kernel", "version", Level.NOTE, name, cost, "upgrade the system")
    else:
        yield Finding("kernel", "version", Level.OK, name)
    lacking = {name for need in machine.missing for name in need.names}
    for trial in _TRIALS:
        reason = machine.tried.get(trial.name)
        if reason and (trial.tools & lacking or machine.tried.get(trial.after)):
            continue
        if reason == "":
            yield Finding("kernel", trial.name, Level.OK)
        elif reason is not None:
            level = Level.MISSING if trial.required else Level.NOTE
            remedy = trial.remedy or _load(machine, trial.modules)
            if reason == ON_OVERLAY:
                remedy = f"give {machine.place.data_root} a volume or disk of its own, or set --data-root"
            yield Finding("kernel", trial.name, level, reason, trial.cost, remedy)
    if machine.untried:
        cost, remedy = "what was not tried is not known", "run `shoal doctor` again, when less is going on"
        yield Finding("kernel", "trials", Level.NOTE, machine.untried, cost, remedy)
    yield from _encryption(machine)
    if machine.seccomp:
        yield Finding("kernel", "seccomp", Level.OK)
    else:
        cost, remedy = (
            "containers may use system calls that Docker's profile forbids",
            "CONFIG_SECCOMP_FILTER",
        )
        yield Finding("kernel", "seccomp", Level.NOTE, "not built in", cost, f"use a kernel with {remedy}")


def _encryption(machine: Machine) -> Iterator[Finding]:
    """With what encrypted networks can be on this node: the kernel's WireGuard, or a program's."""
    problem = machine.tried.get(_WIREGUARD)
    if problem is None or any(_NFTABLES.intersection(need.names) for need in machine.missing):
        return
    if not problem:
        yield Finding("kernel", _WIREGUARD, Level.OK)
        return
    remedy = _load(machine, "wireguard")
    if machine.tried.get(_WIREGUARD_GO) == "":
        detail = f"{problem}; wireguard-go serves"
        cost = "networks with `--opt encrypted` are several times slower than with the kernel's"
    else:
        detail = f"{problem}, and wireguard-go does not serve: {machine.tried.get(_WIREGUARD_GO)}"
        cost = "networks with `--opt encrypted`, and tasks on them, are refused on this node"
    yield Finding("kernel", _WIREGUARD, Level.NOTE, detail, cost, remedy)


def _load(machine: Machine, modules: str) -> str:
    """How to get modules of the kernel."""
    full = next((text for name, text in _FULL_KERNELS.items() if name in machine.system), "")
    more = full or "install your distribution's full kernel"
    return f"`modprobe -a {modules}`; if there is no such module: {more}"


def cgroups(machine: Machine) -> Iterator[Finding]:
    """Check the cgroup mode, and the limits that containers can have."""
    if machine.cgroups == "none":
        cost, remedy = "no container can start", "`mount -t cgroup2 none /sys/fs/cgroup`"
        yield Finding("cgroups", "mode", Level.MISSING, "not mounted", cost, remedy)
        return
    if machine.cgroups == "hybrid":
        cost = "crun refuses it when cgroup2 holds controllers; shoald and the playground work around that"
        remedy = "boot with systemd.unified_cgroup_hierarchy=1 for pure v2"
        yield Finding("cgroups", "mode", Level.NOTE, "hybrid (v1 and v2)", cost, remedy)
    else:
        yield Finding("cgroups", "mode", Level.OK, machine.cgroups)
    for controller, use in _LIMITS.items():
        if reason := machine.limits.get(controller):
            yield Finding("cgroups", controller, Level.NOTE, reason, f"no {use}", "see the detail")
        elif machine.may_try:
            yield Finding("cgroups", controller, Level.OK)
