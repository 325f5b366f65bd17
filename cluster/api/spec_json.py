"""Specs are encoded here as the Engine API's JSON. A table has the keys that Go never omits."""

from enum import StrEnum
from functools import cache
from itertools import compress, count
from operator import ne
from typing import Any

import msgspec
from msgspec.structs import astuple

from cluster import defaults
from cluster import spec as s
from cluster.spec.base import UNKNOWN_FIELDS

Json = dict[str, Any]

_ALWAYS: dict[type, dict[str, Any]] = {
    s.ContainerSpec: {"Image": "", "Isolation": "default"},
    s.TaskSpec: {"Placement": {}, "ForceUpdate": 0, "Runtime": "container"},
    s.ServiceSpec: {"Name": "", "Labels": {}, "TaskTemplate": {}, "Mode": {}},
    s.UpdateConfig: {
        "Parallelism": 0,
        "FailureAction": defaults.UPDATE_FAILURE_ACTION,
        "MaxFailureRatio": 0,
        "Order": defaults.UPDATE_ORDER,
    },
    s.RestartPolicy: {"Condition": defaults.RESTART_CONDITION, "MaxAttempts": 0},
    s.PortConfig: {"Protocol": "tcp", "TargetPort": 0, "PublishMode": "ingress"},
    s.EndpointSpec: {"Mode": "vip"},
    s.FileTarget: {"Name": "", "UID": "0", "GID": "0", "Mode": 0},
    s.SecretReference: {"File": None, "SecretID": "", "SecretName": ""},
    s.ConfigReference: {"ConfigID": "", "ConfigName": ""},
    s.Privileges: {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False},
    s.SELinuxContext: {"Disable": False, "User": "", "Role": "", "Type": "", "Level": ""},
    s.Ulimit: {"Name": "", "Hard": 0, "Soft": 0},
    s.NamedResource: {"Kind": "", "Value": ""},
    s.DiscreteResource: {"Kind": "", "Value": 0},
    s.SpreadOver: {"SpreadDescriptor": ""},
    s.NodeSpec: {"Labels": {}, "Role": "worker", "Availability": "active"},
    s.SecretSpec: {"Name": "", "Labels": {}},
    s.ConfigSpec: {"Name": "", "Labels": {}},
    s.CapacityRange: {"RequiredBytes": 0, "LimitBytes": 0},
    s.VolumeSecret: {"Key": "", "Secret": ""},
    s.ClusterSpec: {
        "Name": "default",
        "Labels": {},
        "Orchestration": {},
        "Raft": {},
        "Dispatcher": {},
        "CAConfig": {},
        "TaskDefaults": {},
        "EncryptionConfig": {},
    },
    s.RaftConfig: {
        "SnapshotInterval": defaults.SNAPSHOT_INTERVAL,
        "KeepOldSnapshots": 0,
        "LogEntriesForSlowFollowers": defaults.LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
        "ElectionTick": defaults.ELECTION_TICK,
        "HeartbeatTick": defaults.HEARTBEAT_TICK,
    },
    s.OrchestrationConfig: {"TaskHistoryRetentionLimit": defaults.TASK_HISTORY_LIMIT},
    s.EncryptionConfig: {"AutoLockManagers": False},
}


_SCALARS = frozenset((str, int, bool))
_SHOWN = object()
"""This stands for the default of a field that is shown even if it has that value."""


@cache
def _fields(cls: type[msgspec.Struct]) -> tuple[list[str], list[Any]]:
    """Return the fields' keys, and the values with which they are left out."""
    keys, omitted = [], []
    for field in msgspec.structs.fields(cls):
        default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        shown = field.encode_name in _ALWAYS.get(cls, ()) and default not in (None, "", {}, [])
        keys.append(field.encode_name)
        omitted.append(_SHOWN if shown else default)
    return keys, omitted


def spec_json(value: Any) -> Any:
    """Return a spec as Engine JSON, without empty values except the keys that dockerd always writes."""
    if isinstance(value, msgspec.Struct):
        result: Json = dict(_ALWAYS.get(type(value), ()))
        (keys, omitted), fields = _fields(type(value)), astuple(value)
        for place in compress(count(), map(ne, fields, omitted)):  # few of many; they are found in C
            if (field := fields[place]) is not None and (key := keys[place]) != UNKNOWN_FIELDS:
                result[key] = field if type(field) in _SCALARS else spec_json(field)
        return result
    if isinstance(value, (list, tuple)):
        return [spec_json(item) for item in value]
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, float) and value.is_integer():
        return int(value)  # as Go writes it
    return value.value if isinstance(value, StrEnum) else value
