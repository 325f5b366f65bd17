"""What a cluster of two stock machines does, and goes on doing when their system acts on it."""

import shlex
import time
import urllib.request

import pytest

from tests.machines.cluster import NETWORKS, Cluster
from tests.machines.lan import capture
from tests.machines.machine import CommandFailed, Machine
from tests.manual.blocks import block

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1200)]

FIREWALLD, NO_FIREWALLD = "systemctl enable --now firewalld", "systemctl disable --now firewalld"
FORGOTTEN = "rm -f /etc/firewalld/*/*.xml"
FIREWALLS = {
    "nftables": (
        "sed '/count and drop/i tcp dport 2377 accept\\nudp dport 4787-4789 accept'"
        " /usr/share/doc/nftables/examples/workstation.nft >/etc/nftables.conf;"
        "systemctl enable --now nftables",
        "systemctl disable --now nftables",
    ),
    "firewalld": (
        f"{FIREWALLD}; " + block("docs/how-to/firewalls.md", "firewall-cmd --permanent --add-port").text,
        f"{NO_FIREWALLD}; {FORGOTTEN}",
    ),
    "firewalld for the nodes": (
        f"{FIREWALLD}; " + block("docs/how-to/firewalls.md", "firewall-cmd --permanent --add-rich-rule").text,
        f"{NO_FIREWALLD}; {FORGOTTEN}",
    ),
    "firewalld with settings that a reload forgets": (
        f"systemctl stop shoald; {FIREWALLD}; firewall-cmd --add-port=2377/tcp --add-port=4787-4789/udp;"
        "systemctl start shoald; "
        + block("docs/reference/hosts-and-firewalls.md", "firewall-cmd --runtime-to-permanent").text,
        f"{NO_FIREWALLD}; {FORGOTTEN}",
    ),
    "ufw": (
        block("docs/how-to/firewalls.md", "ufw allow 2377/tcp").text + "ufw --force enable",
        "ufw --force reset",
    ),
    "ufw for the nodes": (
        block("docs/how-to/firewalls.md", "ufw allow proto tcp").text + "ufw --force enable",
        "ufw --force reset",
    ),
}
"""How an administrator turns them on, with the lines of docs/how-to/firewalls.md, and off."""

LIMITS = "--limit-memory 32M --limit-cpu 0.5 --limit-pids 20"
LIMITED = "$(docker ps --quiet --filter label=com.docker.swarm.service.name=limited)"


def test_a_service_answers_through_each_machine_and_over_each_network(cluster: Cluster) -> None:
    cluster.check()


def test_only_the_encrypted_network_hides_what_it_carries(cluster: Cluster) -> None:
    first, second = cluster.tasks()
    with capture(cluster.manager.name) as carried:
        for network in NETWORKS:
            cluster.manager.run(first.command(network, second, question=f"over-{network}"))
    assert b"over-plain" in carried
    assert b"over-secret" not in carried
    assert all(cluster.run("ip -oneline link show type wireguard"))


def test_networks_hold_when_udev_and_an_administrator_act_on_their_devices(cluster: Cluster) -> None:
    cluster.run("udevadm trigger --action=add --subsystem-match=net; udevadm settle")
    cluster.check()
    cluster.worker.run(
        "n=10; for device in $(ls /sys/class/net | grep ^shx);"
        " do ip link set dev $device address 3e:11:22:33:44:$n; n=$((n + 1)); done; test $n -gt 10"
    )
    cluster.check()


def test_limits_hold_also_after_systemd_read_its_units_again(cluster: Cluster) -> None:
    cluster.manager.run(
        f"docker service create --detach --no-resolve-image --name limited {LIMITS}"
        " --constraint node.role==manager web httpd -f -h /srv;"
        f"until [ {LIMITED} ]; do sleep 2; done"
    )
    for _ in range(2):
        files = "cd /sys/fs/cgroup; cat memory.max cpu.max pids.max"
        assert in_limited(cluster.manager, files).split() == ["33554432", "50000", "100000", "20"]
        with pytest.raises(CommandFailed, match="ended with 137"):
            in_limited(cluster.manager, "exec dd if=/dev/zero of=/dev/null bs=64M count=1")
        with pytest.raises(CommandFailed, match="can't fork"):
            in_limited(cluster.manager, "for i in $(seq 30); do sleep 1 & done")
        time.sleep(2)  # until those are gone
        busy = "timeout 5 sh -c 'while :; do :; done'; cat /sys/fs/cgroup/cpu.stat"
        throttled = in_limited(cluster.manager, busy).split("nr_throttled ")[1].split()[0]
        assert int(throttled) > 0
        cluster.manager.run("systemctl daemon-reload")
    cluster.manager.run("docker service rm limited")


def in_limited(machine: Machine, script: str) -> str:
    """Run a script in the container that has limits."""
    return machine.run(f"docker exec {LIMITED} sh -c {shlex.quote(script)}")


def test_processes_signal_and_inspect_each_other_with_no_new_privileges(cluster: Cluster) -> None:
    """A restart of shoald, as in an upgrade, also repairs the profile of a container that is running."""
    machine = cluster.manager
    script = "sleep 60 & kill $! && kill -CONT 1 && readlink /proc/1/exe && cat /proc/1/attr/current"
    check = f"docker exec hardened sh -c {shlex.quote(script)}"
    machine.run("docker run -d --pull never --name hardened --security-opt no-new-privileges web sleep 1200")
    assert "docker-default" in machine.run(check)

    outdated = "profile docker-default flags=(attach_disconnected) { file, network, unix, signal (receive), }"
    machine.run(f"echo 'abi <abi/3.0>, {outdated}' | apparmor_parser --replace --skip-cache")
    with pytest.raises(CommandFailed, match="Permission denied"):
        machine.run(check)
    machine.run("systemctl restart shoald")
    cluster.check()
    assert "docker-default" in machine.run(check)
    machine.run("docker rm --force hardened")


def test_a_process_with_a_stacked_label_signals_its_child_but_not_the_node(cluster: Cluster) -> None:
    """Debian 13 has profiles for crun and runc. They attach by path, so not to shoald's sealed crun."""
    machine = cluster.manager
    loaded = machine.run("cat /sys/kernel/security/apparmor/profiles").split()
    for other in ("unconfined", *(name for name in ("crun", "runc") if name in loaded)):
        stacked = f"aa-exec -p '{other}//&docker-default' -- sh -c"
        machine.run(f"{stacked} 'sleep 60 & readlink /proc/$!/exe && kill $!'")
        with pytest.raises(CommandFailed, match="Permission denied"):
            machine.run(f'{stacked} "kill -CONT $$"; true')


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_a_firewall_that_is_turned_on_and_off_cuts_nothing(cluster: Cluster, firewall: str) -> None:
    for command in FIREWALLS[firewall]:
        cluster.run(command)
        cluster.check()


def test_the_readmes_first_command_works_and_works_again(cluster: Cluster) -> None:
    for _ in range(2):
        assert "shoal playground" in cluster.worker.run("cd /root/clone; make demo")
    cluster.worker.run("cd /root/clone; .venv/bin/shoal playground down")


def test_a_restart_of_the_daemons_cuts_nothing(cluster: Cluster) -> None:
    before = cluster.tasks()
    with urllib.request.urlopen(f"http://{cluster.worker.address}/cgi-bin/count", timeout=120) as count:
        assert count.readline() == b"0\n"
        cluster.run("systemctl restart shoald")
        cluster.check()
        seen = int(count.readline())
        assert int(count.readline()) == seen + 1
    assert cluster.tasks() == before


def test_everything_comes_back_after_a_reboot(cluster: Cluster) -> None:
    cluster.each(Machine.shut_down)
    cluster.start()
    cluster.check()


def test_everything_comes_back_after_a_power_cut(cluster: Cluster) -> None:
    cluster.each(Machine.cut_power)
    cluster.start()
    cluster.check()


def test_everything_comes_back_where_the_network_comes_late(cluster: Cluster) -> None:
    """As after a power cut that the switch needs longer to get over than the machines."""
    late, waiting = "/etc/systemd/network/10-late.network", "systemd-networkd-wait-online"
    cluster.run(f"printf '[Match]\\nName=vec0\\n[Link]\\nUnmanaged=yes\\n' >{late}; systemctl mask {waiting}")
    cluster.each(Machine.shut_down)
    cluster.start()
    cluster.run("until systemctl is-active shoald; do sleep 1; done; sleep 5")
    cluster.run(f"rm {late}; systemctl unmask {waiting}; networkctl reload; networkctl reconfigure vec0")
    cluster.check()
