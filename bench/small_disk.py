"""Many deployments of new images and a service that logs without end, on a small disk."""

import time

from bench.cluster import Options, host_processes, until
from bench.memory import rollup
from bench.report import Bar
from tests.support.cluster import Cluster
from tests.support.small_disk import HOST, REPOSITORY, forget, free_mb, small_node
from worker.disk.marks import CLEANUP, FULL, mark

DEPLOYMENTS, DISK_MB, IMAGE_MB = 300, 2000, 20
GROWTH, SLACK_MB = 1.1, 8
"""From the first third to the end, a figure may grow by this factor and so many megabytes."""
QUICK = ("--detach", "--no-resolve-image", "--stop-signal=KILL")
CHATTER = "while :; do yes a line of a log that nobody reads | head -n 5000; sleep 0.2; done"


def wait_for(cluster: Cluster, tag: int) -> None:
    """Wait until the service runs this version."""

    def images() -> list[str]:
        return [task["Spec"]["ContainerSpec"]["Image"] for task in cluster.tasks_in("app", "running")]

    until(f"version {tag} runs", lambda: images() == [f"{REPOSITORY}:{tag}"])


def own_use(cluster: Cluster) -> tuple[float, float]:
    """Return the daemons' memory, and their files without images and containers, in MB."""
    place = cluster.playground
    found = host_processes(place, HOST).items()
    pids = [pid for pid, command in found if "--data-root" in command or "-m manager " in command]
    du = ["du", "-smx", "--exclude=images/l", "--exclude=containers", str(place.host(HOST).data)]
    return sum(rollup(pid)["Pss"] for pid in pids), float(place.run(HOST, du).stdout.split()[0])


def run(options: Options) -> Bar:
    """Measure."""
    count, disk = (45, 600) if options.quick else (DEPLOYMENTS, DISK_MB)
    bar = Bar(
        f"{count} deployments of {IMAGE_MB} MB and an endless log, on a disk of {disk} MB",
        "the disk never gets too full for tasks, a rollback works, the daemons' memory and files stay flat",
        ("deployments", "least free MB", "memory MB", "own files MB"),
    )
    marks = (f"--disk-cleanup-below={CLEANUP}", f"--disk-full-below={FULL}")
    with small_node(disk, IMAGE_MB, *marks) as cluster:
        cluster.docker(
            "service", "create", "--name=talk", *QUICK, f"{REPOSITORY}:0", "/bin/sh", "-c", CHATTER
        )
        cluster.docker("service", "create", "--name=app", *QUICK, f"{REPOSITORY}:0", "/bin/sleep", "100000")
        wait_for(cluster, 0)
        least, uses = disk, []
        for tag in range(1, count + 1):
            cluster.docker("service", "update", *QUICK, f"--image={REPOSITORY}:{tag}", "app")
            wait_for(cluster, tag)
            least = min(least, free_mb(cluster))
            if tag % (count // 3) == 0:
                time.sleep(3)  # for the end of the update, and a cleanup that is under way
                uses.append(own_use(cluster))
                bar.rows.append((str(tag), str(least), *(f"{each:.0f}" for each in uses[-1])))
        forget(cluster, count - 1)
        cluster.docker("service", "rollback", "--detach", "app")
        wait_for(cluster, count - 1)
    bar.check(
        least > mark(FULL, disk << 20) >> 20,
        f"at least {least} MB were free, and the rollback ran without the registry",
    )
    for name, first, last in zip(("memory", "own files"), uses[0], uses[-1], strict=True):
        bar.check(last <= first * GROWTH + SLACK_MB, f"{name}: from {first:.0f} to {last:.0f} MB")
    return bar
