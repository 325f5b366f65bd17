"""Real PostgreSQL gets no second server on its files, and keeps its rows."""

import pytest

from shoal.tools.demo.base_images import POSTGRES
from tests.support.cluster import Cluster, eventually

pytestmark = pytest.mark.playground

# No command names the server, so the node has to see its process or its files.
SCRIPT = 'mkdir -p "$PGDATA"; exec docker-entrypoint.sh "$SERVER"'
ENVIRONMENT = (
    "SERVER=postgres",
    "PGDATA=/d/18/docker",
    "POSTGRES_DB=shop",
    "POSTGRES_PASSWORD=secret",
)


def test_two_replicas_on_an_empty_volume_and_scaling_leave_one_server(one_host: Cluster) -> None:
    cluster = one_host
    cluster.load(POSTGRES.archive())
    cluster.docker(
        *("service", "create", "--detach", "--no-resolve-image", "--name=db", "--replicas=2"),
        *("--label=shoal.data.guard=true", "--mount=source=data,target=/d"),
        *(f"--env={each}" for each in ENVIRONMENT),
        *(POSTGRES.reference, "sh", "-c", SCRIPT),
    )
    refusal = "a second server would corrupt the PostgreSQL data in volume data"
    assert refusal in cluster.complaint("db")
    (server,) = cluster.docker("ps", "--quiet").split()

    def sql(statement: str) -> str:
        return cluster.docker("exec", server, "psql", "-U", "postgres", "-Atc", statement, "shop")

    eventually("it answers", lambda: cluster.attempt("exec", server, "pg_isready").returncode == 0, 90, 0.5)
    sql("CREATE TABLE orders AS SELECT generate_series(1, 100) AS number")
    assert cluster.docker("ps", "--quiet") == server
    cluster.docker("service", "scale", "--detach", "db=1")
    eventually("the waiting task is gone", lambda: len(cluster.tasks("db")) == 1)
    assert refusal in cluster.refused("service", "scale", "--detach", "db=2")
    assert sql("SELECT count(*), sum(number) FROM orders") == "100|5050"
