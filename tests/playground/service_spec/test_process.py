"""What a service's spec does to the process of its containers: environment, signals, health and logs."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.spec import HealthConfig
from tests.playground.service_spec.specs import (
    NO_MKDIR,
    Json,
    encoded,
    service,
    started,
)
from tests.support.cluster import Cluster, eventually
from tests.support.images import DEFAULT_CONFIG, build_image

pytestmark = pytest.mark.playground


def test_env_user_workdir_hostname_and_labels(cluster: Cluster) -> None:
    script = 'echo "$COLOUR/$EMPTY/$(id)/$(pwd)/$(hostname)/$(grep -c "10.1.2.3.db" /etc/hosts)"'
    (task,) = cluster.run(
        "web", "--env", "COLOUR=blue", "--env", "EMPTY=", "--user", "www-data:users", "--group", "nobody",
        "--workdir", "/srv", "--hostname", "{{.Service.Name}}-{{.Task.Slot}}", "--host", "db:10.1.2.3",
        "--container-label", "owner=me",
        "--", "sh", "-c", f"{script}; sleep infinity",
    )  # fmt: skip
    line = cluster.eventual_logs("web", "web-1").strip()
    assert line == "blue//uid=33(www-data) gid=100(users) groups=100(users),65534(nobody)//srv/web-1/1"
    labels = cluster.container(task)["Config"]["Labels"]
    assert labels["owner"] == "me"
    assert labels["com.docker.swarm.service.name"] == "web"
    assert labels["com.docker.swarm.task.id"] == task["ID"]
    name = f"web.1.{task['ID']}"
    assert cluster.docker("ps", "--format", "{{.Names}}", host=cluster.host_of(task)) == name


def test_entrypoint_and_arguments(cluster: Cluster) -> None:
    script = 'echo "entry $0 $1"; sleep infinity'
    cluster.create("web", "--entrypoint", "sh -c", "--", script, "one", "two")
    assert cluster.eventual_logs("web", "entry") == "entry one two"
    cluster.update("web", "--args", "'echo changed; sleep 100'")
    assert "changed" in cluster.eventual_logs("web", "changed")


def test_the_stop_signal_and_its_grace(cluster: Cluster) -> None:
    folder = cluster.playground.layout.home("host1") / "ends"
    folder.mkdir(exist_ok=True)
    trap = "touch /ends/told; sleep 1; touch /ends/done; exit 0"
    script = f"trap '{trap}' USR1; touch /ends/up; while :; do sleep 0.05; done"
    cluster.run(
        "polite", "--constraint", "node.hostname==host1",
        "--mount", f"type=bind,source={folder},target=/ends",
        "--stop-signal", "SIGUSR1", "--stop-grace-period", "10s", "--", "sh", "-c", script,
    )  # fmt: skip
    eventually("it listens", (folder / "up").exists)
    cluster.docker("service", "rm", "polite")
    eventually("it ends in its own time", (folder / "done").exists)
    assert (folder / "told").exists()


def test_one_that_does_not_listen_is_killed_after_its_grace(cluster: Cluster) -> None:
    """Within the default grace of 10 s, the container would end by itself, with code 0."""
    script = "trap 'sleep 9; exit 0' TERM; echo ready; sleep infinity & wait"
    (task,) = cluster.run("deaf", "--stop-grace-period", "300ms", "--", "sh", "-c", script)
    cluster.eventual_logs("deaf", "ready")
    cluster.update("deaf", "--force")
    eventually("it has ended", lambda: not cluster.container(task)["State"]["Running"])
    assert cluster.container(task)["State"]["ExitCode"] == 137


@pytest.mark.parametrize(("code", "state"), [(0, "complete"), (3, "failed")])
def test_exit_codes(cluster: Cluster, code: int, state: str) -> None:
    cluster.create("job", "--restart-condition", "none", "--", "sh", "-c", f"exit {code}")
    (task,) = eventually(
        "it ends", lambda: [t for t in cluster.tasks("job") if t["Status"]["State"] in ("complete", "failed")]
    )
    assert task["Status"]["State"] == state
    assert task["Status"]["ContainerStatus"]["ExitCode"] == code
    if code:
        assert task["Status"]["Err"] == f"task: non-zero exit ({code})"
    listed = cluster.docker("ps", "--all", "--format", "{{.Status}}", host=cluster.host_of(task))
    assert listed.startswith(f"Exited ({code})")


def test_inspect_of_a_container_matches_its_task(cluster: Cluster) -> None:
    (task,) = cluster.run("web", "--env", "A=b")
    host = cluster.host_of(task)
    id = task["Status"]["ContainerStatus"]["ContainerID"]
    inspected = json.loads(cluster.docker("inspect", id[:12], host=host))[0]
    assert inspected["Id"] == id
    assert "A=b" in inspected["Config"]["Env"]
    assert inspected["State"]["Pid"] == task["Status"]["ContainerStatus"]["PID"]
    assert Path(f"/proc/{inspected['State']['Pid']}").name.isdigit()


def made(cluster: Cluster, kind: str, name: str, text: str, **fields: Any) -> Json:
    """A reference to a new secret or config."""
    body = {"Name": name, "Data": encoded(text), **fields}
    status, answer = cluster.curl("host1", "POST", f"/{kind}s/create", body)
    assert status == 201, answer
    return {f"{kind.capitalize()}ID": answer["ID"], f"{kind.capitalize()}Name": name}


def test_one_container_with_nearly_everything(cluster: Cluster) -> None:
    go = {"Templating": {"Name": "golang"}}
    secret = made(cluster, "secret", "key", "s3cr3t")
    config = made(
        cluster, "config", "conf", '{{.Task.Slot}}/{{secret "key"}}/{{env "COLOUR"}}/{{.Node.Hostname}}', **go
    )
    task = started(
        cluster,
        "web",
        {
            "Hostname": '{{.Service.Name}}-{{index .Service.Labels "tier"}}',
            "Env": ["COLOUR={{if eq .Task.Slot \"1\"}}blue{{else}}red{{end}}", "TASK={{.Task.Name}}"],
            "Dir": "/srv/made",
            "User": "www-data",
            "Groups": ["users", "4242"],
            "Privileges": {
                "NoNewPrivileges": True,
                "Seccomp": {"Mode": "custom", "Profile": encoded(NO_MKDIR)},
                "AppArmor": {"Mode": "disabled"},
                "SELinuxContext": {"Disable": True},
            },
            "ReadOnly": True,
            "Init": True,
            "OomScoreAdj": 321,
            "Sysctls": {"net.core.somaxconn": "333", "kernel.shm_rmid_forced": "1"},
            "CapabilityAdd": ["CAP_SYS_NICE"],
            "CapabilityDrop": ["MKNOD"],
            "Ulimits": [
                {"Name": "nofile", "Soft": 100, "Hard": 200},
                {"Name": "core", "Soft": 0, "Hard": -1},
            ],
            "Hosts": ["192.0.2.7 db database", "2001:db8::7 six", "host-gateway gate"],
            "DNSConfig": {"Nameservers": ["192.0.2.53"], "Search": ["example.test"], "Options": ["ndots:3"]},
            "Labels": {"owner": "me"},
            "Isolation": "default",
            "Secrets": [{**secret, "File": {"Name": "key", "UID": "33", "GID": "100", "Mode": 0o440}}],
            "Configs": [{**config, "File": {"Name": "/etc/app.conf", "Mode": 0o644}}, {"ConfigName": "conf"}],
            "Mounts": [
                {
                    "Type": "tmpfs",
                    "Target": "/scratch",
                    "TmpfsOptions": {
                        "SizeBytes": 1 << 20,
                        "Mode": 0o777,
                        "Options": [["exec"], ["uid", "33"]],
                    },
                },
                {
                    "Type": "volume",
                    "Source": "data-{{.Task.Slot}}",
                    "Target": "/data",
                    "VolumeOptions": {
                        "Labels": {"of": "{{.Service.Name}}"},
                        "DriverConfig": {
                            "Name": "local",
                            "Options": {"type": "tmpfs", "device": "tmpfs", "o": "size=2m,uid=33"},
                        },
                    },
                },
                {
                    "Type": "image",
                    "Source": "busybox",
                    "Target": "/tools",
                    "ImageOptions": {"Subpath": "etc"},
                },
            ],
        },
        Labels={"tier": "front"},
        Resources={
            "Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 64 << 20, "Pids": 77},
            "Reservations": {"MemoryBytes": 32 << 20},
            "SwapBytes": 0,
            "MemorySwappiness": 17,
        },
        LogDriver={"Name": "local", "Options": {"labels": "owner", "env": "COLOUR", "tag": "{{.Name}}"}},
    )  # fmt: skip
    inside = cluster.enter(
        task,
        "hostname; cat /proc/1/comm; tr '\\0' '\\n' < /proc/1/environ | grep -E '^(COLOUR|TASK)=';"
        "readlink /proc/1/cwd; grep -E '^(Uid|Groups|NoNewPrivs|Seccomp):' /proc/1/status | tr '\\t' ' ';"
        "cat /proc/1/oom_score_adj /proc/sys/net/core/somaxconn /proc/sys/kernel/shm_rmid_forced;"
        "cat /etc/app.conf; echo; cat /conf; echo; cat /run/secrets/key; echo;"
        "stat -c '%a %u %g' /run/secrets/key;"
        "grep -E 'open files|core file' /proc/1/limits | tr -s ' ';"
        "cat /etc/resolv.conf; grep -E 'db|data|six|gate' /etc/hosts; grep -c www-data /tools/passwd;"
        "grep -E ' (/scratch|/data|/tools) ' /proc/mounts; touch /x 2>&1; touch /tools/x 2>&1; true",
    ).splitlines()
    text = "\n".join(inside)
    assert inside[:5] == ["web-front", "docker-init", "COLOUR=blue", f"TASK=web.1.{task['ID']}", "/srv/made"]
    assert "Uid: 33 33 33 33" in text
    assert "Groups: 33 100 4242" in text
    assert "NoNewPrivs: 1" in text
    assert "Seccomp: 2" in text
    at = inside.index("321")
    assert inside[at : at + 3] == ["321", "333", "1"]
    host = cluster.host_of(task)
    assert inside[at + 3 : at + 7] == [f"1/s3cr3t/blue/{host}"] * 2 + ["s3cr3t", "440 33 100"]
    assert "Max open files 100 200 files" in text
    assert "Max core file size 0 unlimited bytes" in text
    assert "nameserver 192.0.2.53" in text or "nameserver 127.0.0.11" in text
    assert "search example.test" in text
    assert "options ndots:3" in text
    names = {line.split("\t")[1]: line.split("\t")[0] for line in inside if line.count("\t") == 1}
    assert (names["db"], names["database"], names["six"]) == ("192.0.2.7", "192.0.2.7", "2001:db8::7")
    assert names["gate"].count(".") == 3
    scratch = next(line for line in inside if " /scratch " in line)
    assert "size=1024k" in scratch
    assert "uid=33" in scratch
    assert "noexec" not in scratch
    assert "/data tmpfs" in text
    assert "size=2048k" in next(line for line in inside if " /data " in line)
    assert sum("Read-only file system" in line for line in inside) == 2
    volume = cluster.inspect("volume", "data-1", host=host)
    assert volume["Labels"] == {"of": "web"}
    container = cluster.container(task)
    assert container["HostConfig"]["NanoCpus"] == 500_000_000
    assert container["HostConfig"]["MemorySwap"] == container["HostConfig"]["Memory"] == 64 << 20
    assert container["HostConfig"]["MemoryReservation"] == 32 << 20
    assert container["HostConfig"]["MemorySwappiness"] == 17
    limits = cluster.enter(
        task,
        "for file in limit_in_bytes soft_limit_in_bytes swappiness; do"
        "  cat /sys/fs/cgroup/memory/memory.$file 2>/dev/null; done;"
        "for file in max low swap.max; do cat /sys/fs/cgroup/memory.$file 2>/dev/null; done; true",
    ).split()
    assert limits in ([str(64 << 20), _soft_limit(32 << 20), "17"], [str(64 << 20), str(32 << 20), "0"])
    assert container["HostConfig"]["LogConfig"]["Type"] == "local"
    for kind, name in (("secret", "key"), ("config", "conf")):
        assert "in use by the following service: web" in cluster.refused(kind, "rm", name)
    capabilities = int(cluster.enter(task, "grep CapBnd /proc/1/status").split()[1], 16)
    assert capabilities & 1 << 23
    assert not capabilities & 1 << 27

    def mounted() -> str:
        return cluster.playground.run(host, ["grep", "volumes/data-1/", "/proc/mounts"]).stdout

    assert "tmpfs" in mounted()
    cluster.docker("service", "rm", "web")
    eventually("the volume's file system is unmounted", lambda: not mounted())
    eventually("it can be removed", lambda: cluster.docker("volume", "rm", "data-1", host=host) == "data-1")


def _soft_limit(wanted: int) -> str:
    """What a group of cgroup v1 has when it was given that: newer kernels take it and do nothing."""
    group = Path("/sys/fs/cgroup/memory/shoal-test-soft-limit")
    if not group.parent.is_dir():
        return str(wanted)
    group.mkdir()
    try:
        file = group / "memory.soft_limit_in_bytes"
        file.write_text(str(wanted))
        return file.read_text().strip()
    finally:
        group.rmdir()


@pytest.mark.parametrize(
    ("container", "words"),
    [
        ({"Mounts": [{"Type": "image", "Source": "no/such:1", "Target": "/x"}]}, "No such image"),
        (
            {
                "Mounts": [
                    {"Type": "volume", "Source": "vv", "Target": "/x", "VolumeOptions": {"Subpath": "none"}}
                ]
            },
            "cannot access path",
        ),
        ({"Privileges": {"SELinuxContext": {"Type": "container_t"}}}, "this node has no SELinux"),
        ({"User": "mallory"}, "unable to find user mallory"),
        ({"Env": ["A={{.Service.Labels.none}}"]}, None),
    ],
    ids=["image", "subpath", "selinux", "user", "template"],
)
def test_what_a_node_can_not_do_is_said(cluster: Cluster, container: Json, words: str | None) -> None:
    body = service("web", container, RestartPolicy={"Condition": "none"})
    status, answer = cluster.curl("host1", "POST", "/services/create", body)
    if words is None:
        assert status == 400
        assert "no entry for key" in answer["message"]
        return
    assert status == 201
    assert words in cluster.complaint("web")


def test_journald_only_where_it_is(cluster: Cluster) -> None:
    body = service("web", {}, LogDriver={"Name": "journald"}, RestartPolicy={"Condition": "none"})
    status, _ = cluster.curl("host1", "POST", "/services/create", body)
    assert status == 201
    (task,) = eventually("it is looked at", lambda: [t for t in cluster.tasks("web") if "Err" in t["Status"]])
    assert "missing plugin" in task["Status"]["Err"]


def test_an_images_health_check_and_what_a_service_makes_of_it(cluster: Cluster, tmp_path: Path) -> None:
    check = HealthConfig(test=["CMD-SHELL", "test -e /tmp/well"], interval=100_000_000, retries=1000)
    archive = build_image(tmp_path, "checked:1", config=replace(DEFAULT_CONFIG, healthcheck=check))
    cluster.load(archive)
    # Zero values take what the image says; the test is the image's, the retries are the service's.
    for name, given in (("whole", None), ("part", {"Retries": 2}), ("none", {"Test": ["NONE"]})):
        body = service(
            name,
            {"Image": "checked:1", "Healthcheck": given, "Env": ["WELL=no"]},
            RestartPolicy={"Condition": "none"},
        )
        status, answer = cluster.curl("host1", "POST", "/services/create", body)
        assert status == 201, answer
    (unchecked,) = cluster.running("none", 1)
    assert "Health" not in cluster.container(unchecked)["State"]
    assert "unhealthy" in cluster.complaint("part")
    (task,) = eventually("it starts", lambda: cluster.tasks_in("whole", "starting"))
    state = eventually("it is probed", lambda: probed(cluster, task))
    assert (state["Status"], state["Log"][-1]["ExitCode"]) == ("starting", 1)
    cluster.enter(cluster.tasks_in("whole", "starting")[0], "touch /tmp/well")
    (healthy,) = cluster.running("whole", 1)
    assert cluster.container(healthy)["State"]["Health"]["Status"] == "healthy"


def probed(cluster: Cluster, task: Json) -> Json | None:
    """The health of the task's container, once it has failed at least twice."""
    for each in cluster.tasks("whole"):
        if each["ID"] == task["ID"] and each["Status"].get("ContainerStatus"):
            health: Json = cluster.container(each)["State"].get("Health", {})
            return health if health.get("FailingStreak", 0) > 1 else None
    return None
