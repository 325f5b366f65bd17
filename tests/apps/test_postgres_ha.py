"""`examples/postgres-ha` amid writes. The tests share a cluster, and the last one takes a host from it."""

import time
from collections.abc import Iterator

import pytest

from tests.apps.images import PATRONI
from tests.apps.patroni import DB, ETCD, PATIENCE_SECONDS, STARTS_LATE, Database
from tests.manual.blocks import block
from tests.support.cluster import eventually, playground

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(1200)]


@pytest.fixture(autouse=True)
def renewal() -> None:
    """There is no shop to renew."""


@pytest.fixture(scope="module")
def database() -> Iterator[Database]:
    """Three managers have a replica of each service, and a fourth host has none."""
    archive = PATRONI.archive()
    with playground(hosts=4, managers=3) as cluster:
        cluster.load(archive)
        database = Database(cluster)
        cluster.docker("node", "update", "--availability", "pause", "host4")
        database.deploy("1")
        cluster.docker("node", "update", "--availability", "active", "host4")
        database.sql(database.await_whole(), "CREATE TABLE orders (number bigint PRIMARY KEY)", "db")
        with database.writing():
            database.await_writes()
            yield database


def task_ids(database: Database) -> set[str]:
    return {task["ID"] for service in (DB, ETCD) for task in database.replicas(service).values()}


def test_a_redeployment_replaces_every_task(database: Database) -> None:
    database.await_whole()
    before, begun = task_ids(database), time.time_ns()
    database.deploy("2")
    database.verify(database.await_whole())
    print(f"\na redeployment: writes paused for {database.longest_pause(begun):.1f} s")
    assert not before & task_ids(database)


def test_an_operator_switches_over(database: Database) -> None:
    primary, begun = database.await_whole(), time.time_ns()
    database.type(block("docs/how-to/databases.md", "shoal exec pg_db patronictl switchover").text)
    eventually("another is the primary", lambda: database.await_whole() != primary, PATIENCE_SECONDS)
    database.verify(primary)
    print(f"\na switchover: writes paused for {database.longest_pause(begun):.1f} s")


def test_the_primary_s_host_is_drained(database: Database) -> None:
    host, begun = database.host(database.await_whole()), time.time_ns()
    database.cluster.docker("node", "update", "--availability", "drain", host)

    def left() -> bool:
        tasks = (task for service in (DB, ETCD) for task in database.cluster.tasks_in(service, "running"))
        return host not in map(database.cluster.host_of, tasks)

    eventually("the replicas have left", left, PATIENCE_SECONDS, 1.0)
    database.verify(database.await_whole())
    print(f"\na drain: writes paused for {database.longest_pause(begun):.1f} s")
    database.cluster.docker("node", "update", "--availability", "active", host)


def test_all_hosts_lose_their_power(database: Database) -> None:
    database.await_whole()
    cluster, begun = database.cluster, time.time_ns()
    cluster.playground.kill(*cluster.hosts)
    cluster.playground.start(*cluster.hosts)
    database.await_writes()
    print(f"\na restart of all hosts: writes paused for {database.longest_pause(begun):.1f} s")
    database.verify(database.await_whole())


def test_a_standby_that_does_not_stream_is_unhealthy(database: Database) -> None:
    primary = database.await_whole()
    standby = min(set(database.replicas()) - {primary})
    database.run(standby, "sh", "/check-health.sh")
    host, container = database.host(standby), database.replicas()[standby]["Status"]["ContainerStatus"]
    disconnect = (
        f"SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = '{standby}'"
    )
    database.run(primary, "psql", "-c", "ALTER ROLE replicator NOLOGIN", "-c", disconnect)

    def health() -> str:
        status = ("inspect", "--format", "{{.State.Health.Status}}", container["ContainerID"])
        return database.cluster.docker(*status, host=host).strip()

    eventually("it is unhealthy", lambda: health() == "unhealthy", PATIENCE_SECONDS, 2.0)
    database.run(primary, "psql", "-c", "ALTER ROLE replicator LOGIN")
    database.type(
        block("docs/how-to/databases.md", "shoal exec pg_db patronictl reinit").text.replace("db-2", standby)
    )
    eventually("it is healthy", lambda: health() == "healthy", PATIENCE_SECONDS, 2.0)
    database.verify(database.await_whole())


def test_the_stack_is_restored(database: Database) -> None:
    """db-1 is the primary, and is copied first, so that the restored standbys are ahead of it.

    Patroni misses that in a standby which starts after the primary.
    """
    database.make_primary("db-1")
    for standby in ("db-2", "db-3"):
        database.run(standby, "touch", STARTS_LATE)
    database.type('openssl rand -hex 16 > pass; shoal backup setup "$PWD-backups" --passphrase-file pass')
    database.await_writes()
    backed_up = time.time_ns()
    database.type("shoal backup now")
    database.sql("db-1", "CREATE TABLE later ()", "db")

    print(database.type(block("docs/how-to/databases.md", "shoal restore stack pg").text))
    database.undone = range(backed_up, time.time_ns())
    streams = "SELECT count(*) FROM pg_stat_replication"
    assert database.sql("db-1", streams, "db") == ["2"], "the restore ends when both standbys stream"
    assert database.sql("db-1", "SELECT to_regclass('later') IS NULL", "db") == ["t"]
    database.verify(database.await_whole())


def test_the_primary_s_host_is_lost_for_good(database: Database) -> None:
    primary = database.await_whole()
    host, survivor = database.host(primary), min(set(database.replicas()) - {primary})
    database.manager = min(set(database.cluster.hosts) - {host})
    database.await_writes()
    lost = time.time_ns()
    database.cluster.playground.kill(host)
    database.verify(survivor)
    print(f"\nthe primary's host is lost: writes again after {database.longest_pause(lost):.1f} s")

    eventually(
        "it is rebuilt",
        lambda: primary in database.replicas() and database.host(primary) != host,
        PATIENCE_SECONDS,
        1.0,
    )
    acknowledged = {entry.number for entry in database.promised()}
    eventually(
        "the rebuilt replica has every row",
        lambda: acknowledged <= set(map(int, database.sql(primary, "SELECT number FROM orders"))),
        PATIENCE_SECONDS,
    )

    assert len(database.replicas(ETCD)) == 2, "a member of etcd waits for its data"
    database.type(block("docs/how-to/databases.md", "shoal volume abandon").text.replace("host3", host))
    database.await_whole()
    members = database.run("etcd-1", "etcdctl", "member", "list").splitlines()
    assert [line.split(", ")[1] for line in members] == ["started"] * 3
    database.verify(primary)
