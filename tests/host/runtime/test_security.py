"""What a container may not do, and that ordinary programs do not notice."""

import asyncio
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.host.runtime.conftest import Node
from tests.host.runtime.containers import output, run
from tests.support.runtime_conformance import MakeConfig
from worker.model.container import LogConfig, Rlimit, SeccompMode
from worker.runtime.defaults import ContainerDefaults
from worker.runtime.oci import OCIRuntime
from worker.runtime.security import bpf
from worker.runtime.security.seccomp import default_profile

pytestmark = pytest.mark.host

# Each line: name, system call number on x86-64, arguments. Prints "name errno".
PROBE = r"""
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <sys/socket.h>
#include <unistd.h>
#define TRY(name, ...) errno = 0; syscall(__VA_ARGS__); printf("%s %d\n", name, errno);
int main(void) {
  TRY("mount", SYS_mount, "none", "/tmp", "tmpfs", 0, 0)
  TRY("unshare", SYS_unshare, 0x10000000)
  TRY("clone3", SYS_clone3, 0, 0)
  TRY("keyctl", SYS_keyctl, 0, 0)
  TRY("add_key", SYS_add_key, 0, 0, 0, 0, 0)
  TRY("bpf", SYS_bpf, 0, 0, 0)
  TRY("kexec_load", SYS_kexec_load, 0, 0, 0, 0)
  TRY("reboot", SYS_reboot, 0, 0, 0, 0)
  TRY("io_uring_setup", SYS_io_uring_setup, 0, 0)
  TRY("userfaultfd", SYS_userfaultfd, 0)
  TRY("perf_event_open", SYS_perf_event_open, 0, 0, 0, 0, 0)
  TRY("open_by_handle_at", SYS_open_by_handle_at, 0, 0, 0)
  TRY("vsock", SYS_socket, 40, SOCK_STREAM, 0)
  TRY("alg", SYS_socket, 38, SOCK_SEQPACKET, 0)
  TRY("netlink", SYS_socket, AF_NETLINK, SOCK_RAW, 0)
  TRY("future", 600)
  TRY("statmount", 457, 0, 0, 0, 0)
  TRY("mseal", 462, 1, 1, 1)
  TRY("getxattrat", 464, -1, 0, 0, 0, 0, 0)
  TRY("gap", 400)
  TRY("getpid", SYS_getpid)
  TRY("tcp", SYS_socket, AF_INET, SOCK_STREAM, 0)
  TRY("futex", SYS_futex, 0, 1, 0, 0, 0, 0)
  return 0;
}
"""
LIMITS_SCRIPT = "ulimit -n; cat /proc/sys/kernel/shm_rmid_forced; hostname; pwd; echo $HOME"
EPERM, EFAULT, ENOSYS = 1, 14, 38


@pytest.fixture(scope="session")
def probe_layer(layer: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A layer with the probe program."""
    compiler = shutil.which("gcc") or shutil.which("cc")
    if compiler is None:
        pytest.skip("needs a C compiler for the probe program")
    base = tmp_path_factory.mktemp("probe")
    (base / "probe.c").write_text(PROBE)
    top = base / "layer"
    top.mkdir()
    subprocess.run([compiler, "-o", top / "probe", base / "probe.c"], check=True)
    return top


async def probe(
    runtime: OCIRuntime, config: MakeConfig, layers: tuple[Path, ...], **fields: object
) -> dict[str, int]:
    text = await run(runtime, config, "/probe", layers=layers, **fields)
    return {name: int(number) for name, number in (line.split() for line in text.splitlines())}


async def test_default_seccomp_profile(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, probe_layer: Path
) -> None:
    found = await probe(runtime, config, (layer, probe_layer))
    refused = {name for name, number in found.items() if number == EPERM}
    assert refused == {
        "mount", "unshare", "keyctl", "add_key", "bpf", "kexec_load", "reboot", "io_uring_setup",
        "userfaultfd", "perf_event_open", "open_by_handle_at", "vsock", "alg",
    }  # fmt: skip
    assert found["clone3"] == found["future"] == found["gap"] == ENOSYS
    assert found["getpid"] == found["tcp"] == found["netlink"] == 0
    assert found["futex"] == EFAULT  # the kernel itself looked at its address


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"flags": ["SECCOMP_FILTER_FLAG_LOG"]},
        {"architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]},
    ],
)
async def test_a_users_profile_answers_enosys_to_calls_that_are_newer(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, probe_layer: Path, more: dict[str, object]
) -> None:
    usual = json.loads(bytes(default_profile(frozenset(), "x86_64")))["syscalls"][0]["names"]
    rules = [
        {"names": [*sorted(set(usual) - {"statmount"}), "clone"], "action": "SCMP_ACT_ALLOW"},
        {"names": ["acct"], "action": "SCMP_ACT_KILL_PROCESS"},
    ]
    profile = json.dumps({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": rules, **more})
    made = config(
        "sleep", "1000", layers=(layer, probe_layer), seccomp=SeccompMode.CUSTOM, seccomp_profile=profile
    )
    await runtime.create(made)
    await runtime.start_container(made.id)
    found = dict(
        line.split() for line in (await runtime.exec(made.id, ["/probe"])).output.decode().splitlines()
    )
    assert [int(found[name]) for name in ("future", "mount", "tcp", "getpid")] == [ENOSYS, EPERM, EPERM, 0]


async def test_an_allowed_call_that_libseccomp_lacks_gets_enosys(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, probe_layer: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The library stands in for one with a gap, as where a distribution has patched later calls in."""
    library, name_of = bpf._library(), bpf._name
    assert library is not None
    number_of = library.seccomp_syscall_resolve_name
    monkeypatch.setattr(
        library, "seccomp_syscall_resolve_name", lambda name: -1 if name == b"getpid" else number_of(name)
    )
    monkeypatch.setattr(bpf, "_name", lambda *asked: "" if name_of(*asked) == "getpid" else name_of(*asked))
    monkeypatch.setattr(bpf, "compiled", bpf.compiled.__wrapped__)
    found = await probe(runtime, config, (layer, probe_layer))
    assert (found["getpid"], found["mount"], found["tcp"]) == (ENOSYS, EPERM, 0)


async def test_capabilities_open_what_they_guard(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, probe_layer: Path
) -> None:
    found = await probe(runtime, config, (layer, probe_layer), cap_add=("SYS_ADMIN",))
    assert found["mount"] == 0
    assert found["unshare"] == 0
    assert found["keyctl"] == EPERM
    open_wide = await probe(runtime, config, (layer, probe_layer), seccomp=SeccompMode.UNCONFINED)
    assert open_wide["clone3"] != ENOSYS


async def test_status_of_the_first_process(runtime: OCIRuntime, config: MakeConfig) -> None:
    text = await run(runtime, config, "cat", "/proc/self/status")
    status = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    assert status["CapEff"].strip() == "00000000a80425fb"  # Docker's default set
    assert status["Seccomp"].strip() == "2"
    assert status["NoNewPrivs"].strip() == "0"
    text = await run(runtime, config, "cat", "/proc/self/status", user="alice", no_new_privileges=True)
    status = dict(line.split(":", 1) for line in text.splitlines() if ":" in line)
    assert status["CapEff"].strip() == "0" * 16
    assert status["CapBnd"].strip() == "00000000a80425fb"
    assert status["NoNewPrivs"].strip() == "1"


async def test_masked_and_read_only_paths(runtime: OCIRuntime, config: MakeConfig) -> None:
    script = (
        "cat /proc/keys | wc -c; cat /proc/timer_list | wc -c; ls /sys/firmware | wc -l;"
        "touch /sys/x 2>/dev/null || echo ro-sys; echo 1 2>/dev/null > /proc/sysrq-trigger || echo ro-sysrq"
    )
    text = await run(runtime, config, "sh", "-c", script)
    assert text.split() == ["0", "0", "0", "ro-sys", "ro-sysrq"]


async def test_devices(runtime: OCIRuntime, config: MakeConfig) -> None:
    script = (
        "echo x > /dev/null && head -c 4 /dev/zero | wc -c; ls /dev | tr '\\n' ' ';"
        "mknod /tmp/kmsg c 1 11 && cat /tmp/kmsg || echo refused; ls -d /dev/shm /dev/mqueue /dev/pts"
    )
    text = await run(runtime, config, "sh", "-c", script + " 2>&1")
    assert text.startswith("4\n")
    assert "refused" in text
    assert "sda" not in text
    assert "vda" not in text
    assert "/dev/mqueue\n/dev/pts\n/dev/shm" in text


async def test_users(runtime: OCIRuntime, config: MakeConfig) -> None:
    cases = {
        "": "0 0 0 10",
        "alice": "1000 1001 1001 50",
        "alice:staff": "1000 50 50",
        "4242": "4242 0 0",
        "4242:77": "4242 77 77",
    }
    for user, wanted in cases.items():
        text = await run(runtime, config, "sh", "-c", "echo $(id -u) $(id -g) $(id -G)", user=user)
        assert text.strip() == wanted, user
    made = config("true", user="mallory")
    await runtime.create(made)
    with pytest.raises(Exception, match="unable to find user mallory"):
        await runtime.start_container(made.id)
    failed = runtime.get(made.id)[1]
    assert failed.exit_code == 128
    assert "mallory" in failed.error  # an inspect tells it, too


async def test_a_password_file_that_is_a_link_out_is_not_followed(
    runtime: OCIRuntime, config: MakeConfig, layer: Path, tmp_path: Path
) -> None:
    top = tmp_path / "evil"
    (top / "etc").mkdir(parents=True)
    outside = tmp_path / "outside"
    outside.write_text("mallory:x:0:0::/:/bin/sh\n")
    (top / "etc" / "passwd").symlink_to(outside)
    os.symlink("/proc/self/root", top / "escape")
    made = config("true", user="mallory", layers=(layer, top))
    await runtime.create(made)
    with pytest.raises(Exception, match="unable to find user"):
        await runtime.start_container(made.id)


async def test_the_compiled_filter_is_what_the_runtime_makes_but_for_enosys(
    node: Node, config: MakeConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    runtime = await node.runtime()
    filters = []
    monkeypatch.setattr(bpf, "with_enosys", lambda program, *_: program)
    monkeypatch.setattr(bpf, "shortened", lambda program: program)
    for compiled in (bpf.compiled.__wrapped__, lambda profile: ""):
        monkeypatch.setattr(bpf, "compiled", compiled)
        made = config("sleep", "1000")
        await runtime.create(made)
        await runtime.start_container(made.id)
        filters.append((node.run / "oci" / made.id / "seccomp.bpf").read_bytes())
    assert len(filters[0]) > 4096
    assert filters[0] == filters[1]


async def test_sysctls_and_limits(runtime: OCIRuntime, config: MakeConfig) -> None:
    text = await run(
        runtime, config, "sh", "-c", LIMITS_SCRIPT,
        ulimits=(Rlimit(name="nofile", soft=512, hard=1024),), sysctls={"kernel.shm_rmid_forced": "1"},
        hostname="box", cwd="/made/for/me",
    )  # fmt: skip
    assert text.split() == ["512", "1", "box", "/made/for/me", "/root"]


async def test_what_a_container_does_not_say_is_as_the_node_does(node: Node, config: MakeConfig) -> None:
    runtime = await node.runtime(defaults=ContainerDefaults(log=LogConfig(driver="local"), init=True))
    usual = config("cat", "/proc/1/comm", init=None, log=LogConfig(driver=""))
    await runtime.create(usual)
    assert await output(runtime, usual.id) == "docker-init\n"
    assert runtime.get(usual.id)[0].log.driver == "local"
    own = config("cat", "/proc/1/comm", init=False)
    await runtime.create(own)
    assert await output(runtime, own.id) == "cat\n"


@pytest.mark.parametrize("before", [None, 0o711])
async def test_other_users_of_the_machine_reach_no_containers_files(
    node: Node, config: MakeConfig, before: int | None
) -> None:
    if before is not None:  # as an earlier version left it
        node.root.mkdir(mode=before)
        node.run.mkdir(mode=before)
    runtime = await node.runtime()
    made = config("sh", "-c", "cp /bin/busybox /own; chmod 4755 /own; sleep 1000", env=("PASSWORD=x",))
    await runtime.create(made)
    await runtime.start_container(made.id)
    while not (program := runtime.upper(made.id) / "own").exists():
        await asyncio.sleep(0.01)
    spec = node.run / "bundles" / made.id / "config.json"
    assert b"PASSWORD=x" in spec.read_bytes()
    assert spec.stat().st_mode & 0o077 == 0
    for path in (program, runtime.rootfs(made.id) / "own", spec):
        look = subprocess.run(["stat", path], user=65534, group=65534, extra_groups=[], capture_output=True)
        assert b"Permission denied" in look.stderr, path
