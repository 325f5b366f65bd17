"""The Django application goes through a cheap server's accidents, on one machine with 1 GiB and no swap."""

import json
import re
import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.apps.real.application import Edit
from tests.apps.real.project import DEPLOY, PASSWORD, version_of
from tests.apps.real.traffic import Outcome
from tests.apps.real.visitor import Request
from tests.machines.accidents.server import MEMORY_MIB, Server
from tests.machines.accidents.watch import Watch, watching
from tests.machines.cluster import WAIT_SECONDS
from tests.machines.image import image
from tests.machines.machine import Machine
from tests.machines.workshop import scratch, workshop
from tests.support.cluster import Json, eventually

pytestmark = [pytest.mark.machines, pytest.mark.timeout(1800)]

YEAR_SECONDS = 365 * 24 * 3600
SHOAL_SCORE, CONTAINER_SCORE, BUILD_SCORE = -500, 0, 1000
OWN_PROCESSES = {
    "shoald": "systemctl show --value --property MainPID shoald",
    "manager": "pgrep --full 'python.*[ ]manager'",
    "conmon": "pgrep --exact conmon",
    "haproxy": "pgrep --exact haproxy",
}
GREEDY_BUILD = Edit(
    "Dockerfile", "USER nobody", "RUN python -c \"[b'x' * 2**20 for _ in range(4096)]\"\nUSER nobody"
)
LEAK = Edit(
    "photos/tasks.py",
    "    for photo in",
    '    import os\n    os.write(os.memfd_create("leak"), b"x" * 20 * 2**20)\n    for photo in',
)
"""Each job leaves a file in memory open. One heap could not grow so far: see HEAP."""
LIMIT = Edit("compose.yml", "    stop_grace_period:", "    mem_limit: 400M\n    stop_grace_period:")
HEAP = """
import os, sys, time
os.fork() and os.fork()
kept = []
while True:
    kept.append(b"x" * 4 * 2**20)
    time.sleep(3 * float(sys.argv[1]))
"""
"""Three heaps share the leak. User-mode Linux maps scattered pages one by one, so a process with more than
256 MiB can meet the host's `vm.max_map_count`, and then stands still."""
PROCESSES = """
import os, sys, time
while os.fork():
    time.sleep(float(sys.argv[1]))
kept = b"x" * 4 * 2**20
time.sleep(3600)
"""
"""Each of these processes is smaller than those of the site, which the kernel would therefore kill first."""
LEAK_PAUSES_SECONDS = (0.5, 0.2, 0.1, 0.03, 0)
"""A slow leak makes the kernel drop cached code for longest, and a fast one leaves Shoal the least time."""
LEAKS = [(way, pause) for way in ("heap", "processes") for pause in LEAK_PAUSES_SECONDS]
COMMON_GROUP = "/sys/fs/cgroup/shoal/*/"
FILL = """
import itertools, os, time
file = os.open("/export/all", os.O_WRONLY | os.O_CREAT)
for size in itertools.cycle((2**28, 2**20, 2**12)):
    try:
        while True:
            os.posix_fallocate(file, os.fstat(file).st_size, size)
    except OSError:
        time.sleep(0.3)  # the disk is full: poll for freed blocks without taking a whole CPU
"""
"""As root, this also takes the file system's reserved blocks, and whatever is freed later."""
EXPORT = """
services:
  job:
    image: python:3.13-slim
    init: true
    command: python /fill.py
    volumes: [./fill.py:/fill.py:ro, files:/export]
volumes:
  files:
"""


@pytest.fixture(scope="module")
def server(records: Path) -> Iterator[Server]:
    """The machine, with the application deployed."""
    images = [each.archive() for each in Server.application.first_images]  # its LAN has no package servers
    with workshop(), scratch() as disks, Server(Machine(1, image(), disks, records, MEMORY_MIB)) as one:
        one.install(images)
        yield one


@pytest.fixture(scope="module")
def watch(server: Server) -> Iterator[Watch]:
    """One ledger and one monitor last through all accidents."""
    with watching(server) as seen:
        yield seen


@contextmanager
def accident(server: Server, watch: Watch) -> Iterator[None]:
    """The block causes an accident, and follows any advice. Then check what must hold after each."""
    await_recovery(server, watch)  # an earlier problem would hide a wrong "healthy"
    begun = time.time()
    yield
    await_recovery(server, watch)
    acknowledged = set(watch.traffic.acknowledged)  # first: more are added while the rows are read
    assert acknowledged - server.rows() == set()
    outages = watch.outages(begun)
    untold = max(watch.healthy_seconds(*outage) for outage in outages)
    longest = max(end - start for start, end in outages)
    print(f'{len(acknowledged)} rows; no write for {longest:.0f} s; "healthy" without one for {untold:.0f} s')
    assert untold <= 60, watch.verdicts
    assert [kill for kill in oom_kills(server) if kill[1] < CONTAINER_SCORE] == []


def await_recovery(server: Server, watch: Watch) -> None:
    """Wait until visitors are served, and the monitor is told "healthy"."""
    watch.visits.await_steady()
    seen = len(watch.verdicts)
    try:
        eventually("healthy", lambda: "healthy" in dict(watch.verdicts[seen:]).values(), WAIT_SECONDS, 1)
    except AssertionError as error:
        error.add_note(server.attempt("shoal cluster health").output)
        raise


def await_problem(server: Server, kind: str) -> Json:
    """Wait until health lists a problem of this kind, and return it."""

    def problems() -> dict[str, Json]:
        return {each["Kind"]: each for each in server.health()["ProblemDetails"]}

    return eventually(f"health names {kind}", lambda: problems().get(kind), WAIT_SECONDS, 5)


def oom_kills(server: Server) -> list[tuple[str, int]]:
    """Return the name and the score of each process that the kernel has killed, in any boot."""
    console = server.machine.console.read_text(errors="replace")
    kills = re.findall(r"Killed process \d+ \((.*?)\).* oom_score_adj:(-?\d+)", console)
    return [(name, int(score)) for name, score in kills]


def scores(server: Server, finder: str) -> set[int]:
    """Return the OOM scores of the processes whose ids a command prints, but for those that end meanwhile."""
    printed = server.type(f"for id in $({finder}); do cat /proc/$id/oom_score_adj 2>/dev/null || true; done")
    return set(map(int, printed.split()))


def daemons(server: Server) -> dict[str, str]:
    """Return the process ids of shoald and the manager, which a crash or a watchdog would change too."""
    return {name: server.type(OWN_PROCESSES[name]) for name in ("shoald", "manager")}


def site(server: Server) -> set[str]:
    """Return the ids of the application's running containers."""
    return set(server.type("docker ps --quiet --filter name=photos_").split())


def common_limit(server: Server) -> str:
    """Return the memory limit of all containers together, as the kernel shows it."""
    return server.type(f"cat {COMMON_GROUP}memory.max")


def start(server: Server, name: str, program: str, *arguments: str) -> None:
    """Run a Python program once, as a service without limits."""
    options = f"--detach --no-resolve-image --restart-condition none --name {name}"
    server.type(
        f"docker service create {options} python:3.13-slim python -c {shlex.join([program, *arguments])}"
    )


def release(server: Server, version: int, *edits: Edit) -> None:
    """Deploy a version, and see it served."""
    server.release(version, *edits)
    assert version_of(server.ask(Request())) == version


def test_shoal_ranks_below_its_containers_for_the_oom_killer(server: Server) -> None:
    found = {name: scores(server, finder) for name, finder in OWN_PROCESSES.items()}
    assert found.pop("conmon") == {-1000}, "it lowers its own score"
    assert found == {name: {SHOAL_SCORE} for name in found}
    assert scores(server, "docker inspect --format '{{.State.Pid}}' $(docker ps -q)") == {CONTAINER_SCORE}
    assert server.type("shoal exec photos_web cat /proc/self/oom_score_adj") == str(CONTAINER_SCORE)


def test_a_build_that_exhausts_memory_is_the_only_victim(server: Server, watch: Watch) -> None:
    before, containers, earlier = daemons(server), site(server), len(oom_kills(server))
    with accident(server, watch):
        server.check_out(GREEDY_BUILD)
        deployment = server.attempt(DEPLOY)
        assert deployment.code != 0, deployment.output
        assert "the node ran out of memory" in deployment.output
    assert {score for _, score in oom_kills(server)[earlier:]} <= {BUILD_SCORE}, "none if Shoal was quicker"
    assert site(server) == containers
    assert daemons(server) == before


@pytest.mark.parametrize(("way", "pause"), LEAKS[:-1])
def test_a_leak_without_a_limit_harms_only_its_own_service(
    server: Server, watch: Watch, way: str, pause: float
) -> None:
    leak(server, watch, way, pause)


def test_a_leak_that_fills_the_swap_harms_only_its_own_service(server: Server, watch: Watch) -> None:
    server.type("dd if=/dev/zero of=/swap bs=1M count=256; chmod 600 /swap; mkswap /swap; swapon /swap")
    try:
        leak(server, watch, "processes", 0.1)
    finally:
        server.type("swapoff /swap; rm /swap")


def leak(server: Server, watch: Watch, way: str, pause: float) -> None:
    """Let a new service leak until it is killed, and check that the site and Shoal have gone on."""
    before, containers = daemons(server), site(server)
    with accident(server, watch):
        begun = time.time()
        start(server, "leak", {"heap": HEAP, "processes": PROCESSES}[way], str(pause))
        try:
            problem = await_problem(server, "service-killed-by-shortage")
            watch.visits.await_steady()
            killed = [each for each in server.health()["ProblemDetails"] if "killed" in each["Kind"]]
        finally:
            server.type("docker service rm leak")
    visits = [each for each in watch.visits if each.answer.sent > begun]
    print(
        f"{len(visits)} visits, the slowest {max(each.answer.seconds for each in visits):.1f} s:",
        problem["Text"],
    )
    assert [(each["Kind"], each["Subject"]) for each in killed] == [(problem["Kind"], "leak")]
    assert [str(each) for each in visits if each.outcome is not Outcome.ANSWERED] == []
    assert site(server) == containers
    assert daemons(server) == before


def test_files_that_a_container_left_in_memory_cost_no_other_container(server: Server, watch: Watch) -> None:
    containers, usual = site(server), int(common_limit(server))
    run = "docker run --rm --pull never --volume /dev/shm:/out python:3.13-slim"

    def added_mib() -> int:
        return (int(common_limit(server)) - usual) >> 20

    with accident(server, watch):
        try:
            server.type(f"{run} dd if=/dev/zero of=/out/dump bs=1M count=150")
            eventually("a warning", lambda: "tmpfs" in server.type("docker info"), WAIT_SECONDS, 1)
            # For a few seconds the files may count twice: by the container's statistics, and by the group's.
            eventually("a limit with room for the files", lambda: 145 <= added_mib() < 155, 15, 1)
        finally:
            server.type("rm /dev/shm/dump")
        eventually("the usual limit", lambda: int(common_limit(server)) == usual, WAIT_SECONDS, 1)
    assert site(server) == containers


def test_a_reservation_is_protected_up_to_the_root_also_after_systemd_reloads(server: Server) -> None:
    def protected() -> list[int]:
        printed = server.type(f"cat /sys/fs/cgroup/shoal/memory.low {COMMON_GROUP}memory.low")
        return [int(each) >> 20 for each in printed.split()]

    server.type(
        "docker run --detach --name kept --pull never --memory-reservation 64M python:3.13-slim sleep 999"
    )
    try:
        eventually("the ancestors protect it", lambda: protected() == [64, 64], WAIT_SECONDS, 1)
        limit = common_limit(server)
        server.type("systemctl daemon-reload")
        assert protected() == [64, 64]
        assert common_limit(server) == limit
    finally:
        server.type("docker rm --force kept")
    eventually("the protection ends", lambda: protected() == [0, 0], WAIT_SECONDS, 1)


def test_a_start_with_containers_above_the_limit_kills_none(server: Server, watch: Watch) -> None:
    """As at an upgrade, shoald finds a group without a limit. A larger reserve stands for a fuller host."""
    containers, usual = site(server), common_limit(server)
    settings = "/etc/shoal/daemon.json"
    earlier = server.type(f"cat {settings} 2>/dev/null || echo '{{}}'")
    larger = json.dumps(json.loads(earlier) | {"memory-reserve": "850M"})
    with accident(server, watch):
        server.type(f"systemctl stop shoald; echo max | tee {COMMON_GROUP}memory.max; mkdir -p /etc/shoal")
        server.type(f"echo {shlex.quote(larger)} >{settings}; systemctl start shoald")
        try:
            eventually("a warning", lambda: "memory-reserve" in server.type("docker info"), WAIT_SECONDS, 1)
            assert common_limit(server) == "max"
        finally:
            server.type(f"echo {shlex.quote(earlier)} >{settings}; systemctl reload shoald")
        eventually("the usual limit", lambda: common_limit(server) == usual, WAIT_SECONDS, 1)
    assert "memory-reserve" not in server.type("docker info")
    assert site(server) == containers


def test_a_leaking_worker_is_killed_and_named(server: Server, watch: Watch) -> None:
    before = daemons(server)
    with accident(server, watch):
        release(server, 2, LEAK)
        problem = await_problem(server, "service-killed-by-shortage")
        assert problem["Subject"] == "photos_worker"
        assert "--limit-memory" in problem["Advice"]
        server.type("shoal service update --limit-memory 200M photos_worker")
        assert await_problem(server, "service-killed-at-limit")["Subject"] == "photos_worker"
        watch.visits.await_steady()
        killed = [each for each in server.health()["ProblemDetails"] if "killed" in each["Kind"]]
        assert {each["Subject"] for each in killed} == {"photos_worker"}
        release(server, 3, LIMIT)
    assert daemons(server) == before


def test_a_full_disk_is_freed_as_health_advises(server: Server, watch: Watch) -> None:
    before = daemons(server)
    with accident(server, watch):
        server.check_out(Edit("fill.py", "", FILL), Edit("export.yml", "", EXPORT))
        server.type("shoal stack deploy --detach --resolve-image never --compose-file export.yml export")
        advice = await_problem(server, "no-writes")["Advice"]
        eventually(
            "writes fail for 75 s", lambda: time.time() - watch.outages(0)[-1][0] > 75, WAIT_SECONDS, 1
        )
        assert server.attempt("shoal cluster health").code == 4
        show, stop, remove = re.findall("`(.*?)`", advice)
        assert "export_files" in server.type(show)
        server.type(stop.replace("NAME", "export_job"))
        server.type(remove.replace("NAME", "--yes export"))
    release(server, 4, LIMIT)
    assert daemons(server) == before


@pytest.mark.parametrize("correction", ["step", "boot"])
def test_a_boot_a_year_ahead_does_no_lasting_harm(server: Server, watch: Watch, correction: str) -> None:
    """The clock is put right by a step, as NTP does it, or at the next boot."""
    machine = server.machine
    with accident(server, watch):
        machine.shut_down()
        machine.start(f"systemd.clock_usec={int(time.time() + YEAR_SECONDS) * 10**6}")
        assert int(machine.run("date +%s")) - time.time() == pytest.approx(YEAR_SECONDS, abs=3600)
        watch.visits.await_steady()
        if correction == "step":
            machine.run(f"date --set @{time.time()}")
        else:
            machine.shut_down()
            machine.start()
        assert int(machine.run("date +%s")) == pytest.approx(time.time(), abs=3600)
    release(server, 5 if correction == "step" else 6, LIMIT)


def test_a_power_cut_loses_no_row(server: Server, watch: Watch) -> None:
    with accident(server, watch):
        server.machine.cut_power()
        server.machine.start()
    release(server, 7, LIMIT)


def test_a_support_bundle_has_the_journal_while_shoald_is_stopped(server: Server, watch: Watch) -> None:
    with accident(server, watch):
        server.type("systemctl stop shoald")
        try:
            server.type("shoal support-bundle --output /root/bundle.tar.gz")
        finally:
            server.type("systemctl start shoald")
    log = server.type("tar -xzOf /root/bundle.tar.gz --wildcards '*shoald.log'")
    assert re.search(r"shoal\.operations.*photos", log), log
    assert "Stopped shoald.service" in log
    assert PASSWORD not in server.type("tar -xzOf /root/bundle.tar.gz")


def test_the_fastest_leak_harms_only_its_own_service(server: Server, watch: Watch) -> None:
    """The kernel is sometimes quicker than Shoal, which is a known issue (docs/reference/stability.md).

    This test is the last one, because the problem of a killed bystander would fail the tests after it.
    """
    leak(server, watch, *LEAKS[-1])
