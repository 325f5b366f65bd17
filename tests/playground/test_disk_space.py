"""A node with a small disk removes what can be got again, and takes no tasks while it is too full."""

import pytest

from tests.support.cluster import eventually
from tests.support.small_disk import HOST, REPOSITORY, forget, free_mb, small_node

pytestmark = pytest.mark.playground


def test_a_full_node_keeps_only_what_is_needed_or_unique_and_takes_tasks_when_there_is_space_again():
    with small_node(400, 4, "--disk-cleanup-below=30%", "--disk-full-below=100m") as cluster:

        def tags():
            return set(cluster.docker("images", "--format", "{{.Tag}}", REPOSITORY).split())

        def runs(tag):
            images = [each["Spec"]["ContainerSpec"]["Image"] for each in cluster.tasks_in("app", "running")]
            return images == [f"{REPOSITORY}:{tag}"]

        for tag in (1, 2, 3, 7):
            cluster.docker("pull", f"{REPOSITORY}:{tag}")
        forget(cluster, 2)
        cluster.docker("tag", f"{REPOSITORY}:3", "mine")
        cluster.docker("tag", f"{REPOSITORY}:7", f"{REPOSITORY}:g")
        quick = ("--detach", "--no-resolve-image", "--stop-signal=KILL")
        options = ("--name=app", "--mount=source=kept,target=/kept", *quick)
        cluster.docker("service", "create", *options, f"{REPOSITORY}:4", "/bin/sleep", "1000")
        eventually("the first version runs", lambda: runs(4))
        for tag in (5, 6):
            cluster.docker("service", "update", *quick, f"--image={REPOSITORY}:{tag}", "app")
            eventually("the next version runs", lambda tag=tag: runs(tag))
        assert tags() == set("1234567g")

        filler = str(cluster.playground.host(HOST).data / "volumes/kept/_data/filler")
        assert not cluster.playground.run(
            HOST, ["fallocate", "-l", f"{free_mb(cluster) - 50}M", filler]
        ).returncode
        eventually("the unused image and an ended task's are removed", lambda: tags() == set("23567g"))
        assert len(cluster.docker("ps", "--all", "--quiet").split()) == 1

        def problems():
            return " ".join(cluster.curl(HOST, "GET", "/shoal/overview")[1]["Problems"])

        eventually("the node says what fills it", lambda: "MiB volumes" in problems())
        cluster.docker("service", "create", "--name=new", *quick, f"{REPOSITORY}:1", "/bin/sleep", "1000")
        eventually("the task waits", lambda: "disk too full on 1 node" in str(cluster.tasks("new")))
        assert runs(6)
        cluster.logs("app")  # also of tasks whose containers are gone

        assert not cluster.playground.run(HOST, ["rm", filler]).returncode
        cluster.running("new", 1)
        assert "too full" not in problems()
        forget(cluster, 5)
        cluster.docker("service", "rollback", "--detach", "app")
        eventually("the rollback needs no registry", lambda: runs(5))


@pytest.mark.long
def test_a_node_without_inodes_cleans_up_and_restarts_its_tasks_but_takes_no_others():
    with small_node(400, 1, "--disk-cleanup-below=30%", "--disk-full-below=20%") as cluster:
        place, data = cluster.playground, cluster.playground.host(HOST).data
        quick = ("--detach", "--no-resolve-image", "--restart-delay=0s", f"{REPOSITORY}:1", "sleep", "1000")

        def shell(command):
            assert not place.run(HOST, ["sh", "-c", command]).returncode

        def replaced():
            (old,) = cluster.running("app", 1)
            cluster.docker("kill", old["Status"]["ContainerStatus"]["ContainerID"])
            eventually("the task is replaced", lambda: cluster.running("app", 1)[0]["ID"] != old["ID"])

        cluster.docker("service", "create", "--name=app", "--mount=source=kept,target=/kept", *quick)
        cluster.running("app", 1)
        cluster.docker("pull", f"{REPOSITORY}:2")
        shell(f"mount -o remount,nr_inodes=10000 {data}")
        shell(f"cd {data}/volumes/kept/_data && seq 10000 | xargs touch; true")
        eventually("the unused image is removed", lambda: len(cluster.docker("images", "-q").split()) == 1)
        eventually("it is told", lambda: "inodes free" in str(cluster.curl(HOST, "GET", "/shoal/overview")))
        shell(f"mount -o remount,nr_inodes=11000 {data}")
        cluster.docker("service", "create", "--name=new", *quick)
        replaced()
        place.restart_daemon(HOST)
        replaced()
        assert "disk too full on 1 node" in str(cluster.tasks("new"))
