"""`shoal swarm init`, `update` and `ca` take the cluster's settings as these flags."""

from typing import Any

from cluster.errors import InvalidArgument
from cluster.values import text_file
from cluster.values.pairs import fields
from cluster.values.quantities import duration
from shoal.cli.forms import Count, many, one, options
from shoal.client.engine.requests import Json

ca_flags = options(
    one("--cert-expiry", "How long nodes' certificates last, such as 720h (at least 1h)"),
    many(
        "--external-ca",
        "A CA outside the cluster that signs for it",
        metavar="protocol=cfssl,url=URL[,cacert=FILE]",
    ),
)
settings_flags = options(
    ca_flags,
    one("--task-history-limit", "How many old tasks to keep for each replica", int),
    one("--dispatcher-heartbeat", "The nodes' heartbeat period, such as 5s; 0s: the managers choose"),
    one("--snapshot-interval", "Raft log entries between two snapshots", Count(1)),
    one("--max-snapshots", "How many old Raft snapshots managers keep", Count(0)),
)
"""These are the flags of all cluster settings but autolock."""


def with_settings(spec: Json, flags: dict[str, Any]) -> Json:
    """Return the spec with the flags that were given. Raises InvalidArgument."""
    settings = {
        "Orchestration": {"TaskHistoryRetentionLimit": flags.get("task_history_limit")},
        "Dispatcher": {"HeartbeatPeriod": _nanoseconds(flags.get("dispatcher_heartbeat"))},
        "Raft": {
            "SnapshotInterval": flags.get("snapshot_interval"),
            "KeepOldSnapshots": flags.get("max_snapshots"),
        },
        "CAConfig": {
            "NodeCertExpiry": _nanoseconds(flags.get("cert_expiry")),
            "ExternalCAs": [external_ca(text) for text in flags.get("external_ca") or ()] or None,
        },
    }
    result = dict(spec)
    for part, values in settings.items():
        given = {name: value for name, value in values.items() if value is not None}
        if given:
            result[part] = {**(spec.get(part) or {}), **given}
    return result


def external_ca(text: str) -> Json:
    """Parse `protocol=cfssl,url=…,cacert=FILE` into the API's form; other keys are options.

    Raises:
        InvalidArgument: it is none, or the file can't be read.
    """
    given: dict[str, str] = {}
    for key, value in fields(text, "--external-ca"):
        if value is None:
            raise InvalidArgument(f"--external-ca: {key!r} is not KEY=VALUE")
        given[key] = value.strip()
    authority: Json = {"Protocol": given.pop("protocol", ""), "URL": given.pop("url", "")}
    if not authority["Protocol"] or not authority["URL"]:
        raise InvalidArgument("--external-ca needs protocol=cfssl and url=https://…")
    if file := given.pop("cacert", ""):
        authority["CACert"] = text_file.read(file)
    if given:
        authority["Options"] = given
    return authority


def _nanoseconds(text: str | None) -> int | None:
    return None if text is None else duration(text)
