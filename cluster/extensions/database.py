"""A service may say which database server it is, where Shoal's recognition is wrong."""

from cluster.extensions.options import Extension, Option, Who
from cluster.extensions.parsers import choice

NONE = "none"
KINDS = (
    *("postgres", "mysql", "mariadb", "mongodb", "redis", "valkey"),
    *("rabbitmq", "etcd", "elasticsearch", "opensearch", "prometheus"),
)
"""Each is the `kind` of some `Tools` in `cluster.databases.table`."""


KIND = Option(
    "shoal.database",
    choice(*KINDS, NONE),
    "Database server that the service runs, such as postgres, mysql or redis, or none (default: "
    "recognised by its command, image and files)",
    "postgres",
)
DATABASE = Extension("Databases", "reference/databases.md", [KIND], who=Who.TEAM, carried=True)
