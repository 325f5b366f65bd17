"""A service may say which database server it is, where Shoal's recognition is wrong."""

from cluster.errors import InvalidArgument
from cluster.extensions.options import Extension, Option, Who

NONE = "none"
KINDS = (
    *("postgres", "mysql", "mariadb", "mongodb", "redis", "valkey"),
    *("rabbitmq", "etcd", "elasticsearch", "opensearch", "prometheus"),
)
"""Each is among the `kinds` of one row in `cluster.databases.table`."""


def _kind(text: str) -> str:
    if text not in (*KINDS, NONE):
        raise InvalidArgument(f"write one of {', '.join(KINDS)} or {NONE}, not {text!r}")
    return text


KIND = Option(
    "shoal.database",
    _kind,
    "Database server that the service runs, such as postgres, mysql or redis, or none (default: "
    "recognised by its command, image and files)",
    "postgres",
)
DATABASE = Extension("Databases", "reference/data.md#databases", [KIND], who=Who.TEAM, carried=True)
