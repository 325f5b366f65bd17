"""Which control group hierarchies a machine has, from its recorded mounts."""

from pathlib import Path

from shoal.tools.playground.cgroups import Hierarchy, parse_mountinfo

DEBIAN_12 = """\
22 27 0:20 / /sys rw,nosuid,nodev,noexec,relatime shared:7 - sysfs sysfs rw
26 22 0:23 / /sys/fs/cgroup rw,nosuid,nodev,noexec,relatime shared:9 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot
27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
"""  # noqa: E501
NET_CLS = "90 26 0:50 / /sys/fs/cgroup/net_cls rw,relatime - cgroup none rw,seclabel,net_cls\n"
HYBRID = """\
30 25 0:26 / /sys/fs/cgroup ro,nosuid,nodev,noexec shared:9 - tmpfs tmpfs ro,mode=755
31 30 0:27 / /sys/fs/cgroup/unified rw,nosuid shared:10 - cgroup2 cgroup2 rw,nsdelegate
32 30 0:28 / /sys/fs/cgroup/systemd rw shared:11 - cgroup cgroup rw,xattr,release_agent=/x,name=systemd
33 30 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid shared:12 - cgroup cgroup rw,seclabel,cpu,cpuacct
34 25 0:30 / /mnt/cgroup rw,relatime - cgroup cgroup rw,pids
"""


def test_version_2_alone() -> None:
    whole = Hierarchy(Path("/sys/fs/cgroup"), "cgroup2", "")
    assert parse_mountinfo(DEBIAN_12) == [whole]
    assert parse_mountinfo(DEBIAN_12 + NET_CLS) == [whole]


def test_hybrid_machines_have_several_with_what_mounts_them_again() -> None:
    assert [(each.mount.name, each.unified, each.options) for each in parse_mountinfo(HYBRID)] == [
        ("unified", True, ""),
        ("systemd", False, "name=systemd"),
        ("cpu,cpuacct", False, "cpu,cpuacct"),
    ]
