"""What the doctor says of machines that lack this or that."""

import pytest

from shoal import needs
from shoal.tools.doctor import kernel
from shoal.tools.doctor.checks import examine
from shoal.tools.doctor.findings import Finding, Level, fit
from shoal.tools.doctor.machine import Machine, ManagerProcess, Obstacle
from shoal.tools.doctor.trials import ON_OVERLAY
from shoal.tools.doctor.trials.runner import TRIALS
from tests.unit.doctor.samples import WHOLE


def machine(**lacks: object) -> Machine:
    """One that has everything, but for what a test takes away."""
    return Machine(**{"tried": WHOLE, **lacks})  # type: ignore[arg-type]


def broken(**reasons: str) -> dict[str, str]:
    """Trials that failed; `_` in a name stands for a blank."""
    return WHOLE | {name.replace("_", " "): reason for name, reason in reasons.items()}


def without(name: str) -> list[needs.Need]:
    """A machine's lacks when one program, library or file of the list is not there."""
    return [need for need in needs.needs() if name in need.names]


def lacks(seen: Machine) -> list[Finding]:
    return [finding for finding in examine(seen) if finding.level is not Level.OK]


def test_a_whole_machine_lacks_nothing() -> None:
    assert lacks(machine()) == []
    assert fit(examine(machine()))


def test_what_sync_volumes_lack_is_one_note() -> None:
    assert lacks(machine(sync_volumes="")) == []
    (module,) = lacks(machine(sync_volumes="the kernel has no DRBD"))
    assert (module.level, module.detail) == (Level.NOTE, "the kernel has no DRBD")
    (program,) = lacks(machine(sync_volumes="not installed", missing=without("drbdsetup"), packages="dnf"))
    assert program.remedy == "`dnf install drbd-utils`"


def test_what_is_judged_is_tried() -> None:
    assert set(kernel.TRIALS) == set(TRIALS)


@pytest.mark.parametrize(
    ("seen", "subject"),
    [
        (machine(capabilities=frozenset({"CAP_NET_ADMIN", "CAP_SYS_RESOURCE"})), "CAP_SYS_ADMIN"),
        (machine(tried=broken(vxlan="Unknown device type")), "vxlan"),
        (machine(tried=broken(overlayfs="no such device")), "overlayfs"),
        (machine(tried=broken(container="conmon: unknown option --full-attach")), "container"),
        (machine(tried=broken(packet_rules="Could not resolve protocol name")), "packet rules"),
        (machine(cgroups="none"), "mode"),
        (machine(missing=without("crun")), "crun"),
        (machine(missing=without("conmon")), "conmon"),
        (machine(missing=without("libnftables.so.1")), "libnftables"),
        (machine(imports="ModuleNotFoundError: No module named 'msgspec'"), "Python packages"),
        (machine(configuration="the configuration file is not valid"), "configuration"),
        (machine(api_taken=[Obstacle("systemd listens for docker.service", "stop it")]), "API socket"),
        (machine(free=1000), "disk"),
    ],
)
def test_what_is_required(seen: Machine, subject: str) -> None:
    (finding,) = lacks(seen)
    assert (finding.subject, finding.level) == (subject, Level.MISSING)
    assert not fit(examine(seen))


@pytest.mark.parametrize(
    ("seen", "subject"),
    [
        (machine(root=False, tried={}), "root"),
        (machine(capabilities=frozenset({"CAP_NET_ADMIN", "CAP_SYS_ADMIN"})), "CAP_SYS_RESOURCE"),
        (machine(tried=broken(wireguard="Unknown device type")), "wireguard"),
        (machine(tried=broken(published_ports="Operation not supported")), "published ports"),
        (machine(cgroups="hybrid"), "mode"),
        (machine(limits={"memory": "the kernel does not offer it: add cgroup_enable="}), "memory"),
        (machine(runtimes=["runc"]), "crun"),
        (machine(missing=without("docker")), "docker"),
        (machine(missing=without("nft")), "nft"),
        (machine(ports_taken={"2377/tcp": "dockerd (process 7)"}), "2377/tcp"),
        (machine(ports_taken={"4789/udp": "flanneld (process 8)"}), "4789/udp"),
        (machine(firewalls=[Obstacle("firewalld rejects", "firewall-cmd …", "no way out")]), "firewall"),
        (machine(bridged_frames=True), "br_netfilter"),
        (machine(name_servers=()), "name servers"),
        (machine(free=2 * 2**30), "disk"),
        (machine(clock=False), "clock"),
        (machine(kernel=(5, 4)), "version"),
        (machine(legacy_iptables=True), "iptables"),
        (machine(seccomp=False), "seccomp"),
        (machine(landlock=False), "Landlock"),
        (machine(managers=(ManagerProcess(8, 0, 0),)), "process 8"),
        (machine(managers=(ManagerProcess(9, 998, 1 << 10),)), "process 9"),
    ],
)
def test_what_one_can_do_without(seen: Machine, subject: str) -> None:
    (finding,) = lacks(seen)
    assert (finding.subject, finding.level) == (subject, Level.NOTE)
    assert fit(examine(seen))


def test_every_lack_says_what_it_costs_and_what_to_do() -> None:
    worst = Machine(
        capabilities=frozenset(),
        tried=dict.fromkeys(kernel.TRIALS, "no"),
        cgroups="hybrid",
        limits=dict.fromkeys(("memory", "cpu", "cpuset", "io", "pids"), "it is not offered"),
        seccomp=False,
        missing=needs.needs(),
        packages=None,
        runtimes=("runc",),
        imports="no module",
        configuration="not valid",
        ports_taken={"2377/tcp": "x", "4789/udp": "y"},
        api_taken=[Obstacle("a", "b")],
        firewalls=[Obstacle("a", "b", "c")],
        free=0,
        clock=False,
        kernel=(4, 19),
        legacy_iptables=True,
        bridged_frames=True,
        name_servers=(),
        landlock=False,
        managers=(ManagerProcess(8, 0, 1),),
    )
    for finding in lacks(worst):
        assert finding.detail, finding
        assert finding.cost, finding
        assert finding.remedy, finding


@pytest.mark.parametrize(
    ("system", "packages", "words"),
    [
        ({"ubuntu", "debian"}, "apt", "linux-modules-extra"),
        ({"debian"}, "apt", "linux-image"),
        ({"fedora"}, "dnf", "dnf install kernel-modules"),
        ({"rocky", "rhel", "centos", "fedora"}, "dnf", "dnf install kernel-modules"),
        ({"void"}, None, "your distribution's full kernel"),
    ],
)
def test_what_to_type_is_for_the_distribution_at_hand(
    system: set[str], packages: str | None, words: str
) -> None:
    (finding,) = lacks(machine(system=frozenset(system), packages=packages, tried=broken(vxlan="no")))
    assert words in finding.remedy
    (finding,) = lacks(machine(packages="dnf", missing=without("conmon")))
    assert "`dnf install conmon`" in finding.remedy


def test_a_program_that_is_missing_is_told_once() -> None:
    """The trials that fail for want of it say nothing new."""
    seen = machine(missing=without("conmon"), tried=broken(container="conmon is not installed"))
    assert [finding.subject for finding in lacks(seen)] == ["conmon"]


def test_data_on_an_overlay_need_another_place_rather_than_a_module() -> None:
    """As in a container without a volume; that no container starts then goes without saying."""
    tried = broken(overlayfs=ON_OVERLAY, container="mount overlay: Invalid argument")
    (finding,) = lacks(machine(tried=tried))
    assert finding.subject == "overlayfs"
    assert "volume" in finding.remedy


def test_nothing_is_called_missing_that_was_not_tried() -> None:
    """Without root: the machine may be fit all the same."""
    found = examine(machine(root=False, tried={}))
    assert fit(found)
    assert not {"overlayfs", "vxlan", "wireguard"} & {finding.subject for finding in found}
