"""Converts SwarmKit's messages to the Engine API's JSON, by tables of field numbers and names.

https://github.com/moby/swarmkit/tree/master/api (objects.proto, specs.proto, types.proto)
"""

import base64
import json
import struct
from collections.abc import Callable, Sequence
from typing import Any

from shoal.client.engine.requests import Json
from shoal.tools.migrate.manager_folder.wire import Damaged, Value, content, fields, number

Reader = Callable[[list[Value]], Any]
"""A reader converts all values of a field. For no values it returns what the API shows for a missing
field."""
Schema = dict[int, tuple[str, Reader]]


def integer(values: list[Value]) -> int | None:
    """Read a signed integer, or None if the field is missing."""
    value = number(values)
    return (value - (1 << 64) if value >> 63 else value) if values else None


def always(values: list[Value]) -> int:
    """Read an integer that the API shows even when it is 0."""
    return integer(values) or 0


def truth(values: list[Value]) -> bool | None:
    return bool(number(values)) or None


def text(values: list[Value]) -> str | None:
    try:
        return content(values).decode() or None
    except UnicodeDecodeError as error:
        raise Damaged("a text is not in UTF-8") from error


def binary(values: list[Value]) -> str | None:
    return base64.b64encode(content(values)).decode() or None


def ratio(values: list[Value]) -> float:
    """Read a single-precision float, with no more digits than it was written with."""
    data = content(values)
    return float(f"{struct.unpack('<f', data)[0]:.7g}") if len(data) == 4 else 0


def duration(values: list[Value]) -> int | None:
    """Read a duration in nanoseconds."""
    parts = fields(content(values))
    return number(parts.get(1)) * 10**9 + number(parts.get(2)) if values else None


def lapse(values: list[Value]) -> int | None:
    """Read a duration that counts as missing when it is 0."""
    return duration(values) or None


def wrapped(reader: Callable[[list[Value]], Any]) -> Reader:
    """Return a reader of a wrapper message, in which a missing value differs from 0."""
    return lambda values: (reader(fields(content(values)).get(1, [])) or 0) if values else None


def word(*names: str) -> Reader:
    """Return a reader of an enumeration; an empty name is not shown."""

    def read(values: list[Value]) -> str | None:
        place = number(values)
        if place >= len(names):
            raise Damaged(f"{place} is none of {', '.join(names)}")
        return names[place] or None

    return read


def many(reader: Reader) -> Reader:
    """Return a reader of a repeated field."""
    return lambda values: [reader([value]) for value in values] or None


def pairs(values: list[Value]) -> dict[str, str] | None:
    """Read a map of strings."""
    entries = [fields(content([value])) for value in values]
    return {text(each.get(1, [])) or "": text(each.get(2, [])) or "" for each in entries} or None


def message(schema: Schema) -> Reader:
    """Return a reader of a nested message, which gives None if the message is missing."""
    return lambda values: decoded(content(values), schema) if values else None


def decoded(data: bytes, schema: Schema) -> Json:
    """Return a message's fields by name; a name that begins with `*` stands for the fields of its value."""
    by_number = fields(data)
    result: Json = {}
    for place, (name, reader) in schema.items():
        value = reader(by_number.get(place, []))
        if name.startswith("*"):
            result |= value or {}
        elif value is not None:
            result[name] = value
    return result


def _options(values: list[Value]) -> Any:
    """tmpfs options, which are JSON in a text."""
    option = text(values)
    try:
        return json.loads(option) if option else None
    except ValueError as error:
        raise Damaged("the options of a tmpfs are no JSON") from error


def _seen(values: list[Value]) -> Json | None:
    """A message without fields that says something by being there."""
    return {} if values else None


_KINDS: dict[str, Reader] = {
    "": text, "int": integer, "always": always, "bool": truth, "bytes": binary, "map": pairs, "ratio": ratio,
    "duration": duration, "lapse": lapse, "json": _options, "empty": _seen, "Int64": wrapped(integer),
    "Bool": lambda values: bool(wrapped(integer)(values)) if values else None,
    "flag": lambda values: bool(number(values)),
}  # fmt: skip
_MESSAGES = {
    "Named": "Name=1 Labels=2:map",
    "Driver": "Name=1 Options=2:map",
    "NamedResource": "Kind=1 Value=2",
    "DiscreteResource": "Kind=1 Value=2:always",
    "Generic": "NamedResourceSpec=1:NamedResource DiscreteResourceSpec=2:DiscreteResource",
    "Resources": "NanoCPUs=1:int MemoryBytes=2:int GenericResources=3:*Generic",
    "Requirements": "Limits=1:Resources Reservations=2:Resources SwapBytes=3:Int64 MemorySwappiness=4:Int64",
    "Bind": """Propagation=1:rprivate|private|rshared|shared|rslave|slave NonRecursive=2:bool
        CreateMountpoint=3:bool ReadOnlyNonRecursive=4:bool ReadOnlyForceRecursive=5:bool""",
    "Volume": "NoCopy=1:bool Labels=2:map DriverConfig=3:Driver Subpath=4",
    "Tmpfs": "SizeBytes=1:int Mode=2:int Options=3:json",
    "Mount": """Type=1:bind|volume|tmpfs|npipe|cluster Source=2 Target=3 ReadOnly=4:bool
        Consistency=8:|consistent|cached|delegated BindOptions=5:Bind VolumeOptions=6:Volume
        TmpfsOptions=7:Tmpfs""",
    "Credentials": "File=1 Registry=2 Config=3",
    "SELinux": "Disable=1:bool User=2 Role=3 Type=4 Level=5",
    "Seccomp": "Mode=1:default|unconfined|custom Profile=2:bytes",
    "AppArmor": "Mode=1:default|disabled",
    "Privileges": """CredentialSpec=1:Credentials SELinuxContext=2:SELinux Seccomp=3:Seccomp
        AppArmor=4:AppArmor NoNewPrivileges=5:bool""",
    "Health": """Test=1:* Interval=2:lapse Timeout=3:lapse Retries=4:int StartPeriod=5:lapse
        StartInterval=6:lapse""",
    "File": "Name=1 UID=2 GID=3 Mode=4:always",
    "SecretReference": "SecretID=1 SecretName=2 File=3:File",
    "ConfigReference": "ConfigID=1 ConfigName=2 File=3:File Runtime=4:empty",
    "DNS": "Nameservers=1:* Search=2:* Options=3:*",
    "Ulimit": "Name=1 Soft=2:always Hard=3:always",
    "Container": """Image=1 Labels=2:map Command=3:* Args=4:* Env=5:* Dir=6 User=7 Mounts=8:*Mount
        StopGracePeriod=9:duration Groups=11:* Secrets=12:*SecretReference TTY=13:bool Hostname=14
        DNSConfig=15:DNS Healthcheck=16:Health Hosts=17:* OpenStdin=18:bool ReadOnly=19:bool StopSignal=20
        Configs=21:*ConfigReference Privileges=22:Privileges Init=23:Bool Isolation=24:default|process|hyperv
        Pids=25:int Sysctls=26:map CapabilityAdd=27:* CapabilityDrop=28:* Ulimits=29:*Ulimit
        OomScoreAdj=30:int""",
    "Attachment": "Target=1 Aliases=2:* DriverOpts=4:map",
    "Restart": "Condition=1:none|on-failure|any Delay=2:duration MaxAttempts=3:always Window=4:duration",
    "Spread": "SpreadDescriptor=1",
    "Preference": "Spread=1:Spread",
    "Platform": "Architecture=1 OS=2",
    "Placement": "Constraints=1:* Preferences=2:*Preference Platforms=3:*Platform MaxReplicas=4:int",
    "Task": """ContainerSpec=1:Container Resources=2:Requirements RestartPolicy=4:Restart
        Placement=5:Placement LogDriver=6:Driver Networks=7:*Attachment ForceUpdate=9:always""",
    "Update": """Parallelism=1:always Delay=2:lapse FailureAction=3:pause|continue|rollback Monitor=4:duration
        MaxFailureRatio=5:ratio Order=6:stop-first|start-first""",
    "Port": """Name=1 Protocol=2:tcp|udp|sctp TargetPort=3:always PublishedPort=4:int
        PublishMode=5:ingress|host""",
    "Endpoint": "Mode=1:vip|dnsrr Ports=2:*Port",
    "Replicated": "Replicas=1:always",
    "Job": "MaxConcurrent=1:always TotalCompletions=2:always",
    "ServiceSpec": """*=1:Named TaskTemplate=2:Task Replicated=3:Replicated Global=4:empty
        UpdateConfig=6:Update Networks=7:*Attachment EndpointSpec=8:Endpoint RollbackConfig=9:Update
        ReplicatedJob=10:Job GlobalJob=11:empty""",
    "PayloadSpec": "*=1:Named Data=2:bytes Templating=3:Driver Driver=4:Driver",
    "Orchestration": "TaskHistoryRetentionLimit=1:int",
    "Dispatcher": "HeartbeatPeriod=1:duration",
    "CA": "NodeCertExpiry=1:duration",
    "TaskDefaults": "LogDriver=1:Driver",
    "Encryption": "AutoLockManagers=1:flag",
    "ClusterSpec": """*=1:Named Orchestration=3:Orchestration Dispatcher=5:Dispatcher CAConfig=6:CA
        TaskDefaults=7:TaskDefaults EncryptionConfig=8:Encryption""",
    "Subnet": "Subnet=2 IPRange=3 Gateway=4 AuxiliaryAddresses=5:map",
    "IPAM": "Driver=1:Driver Config=3:*Subnet",
    "NetworkSpec": """*=1:Named DriverConfig=2:Driver EnableIPv6=3:bool Internal=4:bool Attachable=6:bool
        Ingress=7:bool ConfigFrom=8""",
    "NodeSpec": "*=1:Named",
    "Description": "Hostname=1",
    "Status": "State=1:unknown|down|ready|disconnected",
}


def _schema(description: str) -> Schema:
    """Parse `Name=NUMBER:KIND` words, the notation of `worker.protobuf`; `a|b` is an enumeration."""
    declared = (each.replace("=", ":").split(":") for each in description.split())
    return {int(place): (name, _reader("".join(kind))) for name, place, *kind in declared}


def _reader(kind: str) -> Reader:
    if kind.startswith("*"):
        return many(_reader(kind[1:]))
    if "|" in kind:
        return word(*kind.split("|"))
    return _KINDS.get(kind) or message(_schema(_MESSAGES[kind]))


NODE = _schema("ID=1 Spec=3:NodeSpec Description=4:Description Status=5:Status")
SERVICE = _schema("ID=1 Spec=3:ServiceSpec Removed=7:bool")
NETWORK = _schema("Id=1 *=3:NetworkSpec State=4:Driver IPAM=5:IPAM Removed=6:bool")
CLUSTER = _schema("ID=1 Spec=3:ClusterSpec")
SECRET = CONFIG = _schema("ID=1 Spec=3:PayloadSpec")


def service(data: bytes) -> Json:
    """Decode a service, and move its mode and PID limit to where the API has them. Raises Damaged."""
    result = decoded(data, SERVICE)
    spec = result.get("Spec") or {}
    modes: Sequence[str] = ("Replicated", "Global", "ReplicatedJob", "GlobalJob")
    spec["Mode"] = {mode: spec.pop(mode) for mode in modes if mode in spec}
    task = spec.setdefault("TaskTemplate", {})
    task["Runtime"] = "container"
    container = task.get("ContainerSpec") or {}
    if pids := container.pop("Pids", None):
        task.setdefault("Resources", {}).setdefault("Limits", {})["Pids"] = pids
    return result


def network(data: bytes) -> Json:
    """Decode a network, with its allocated driver and addresses. Raises Damaged."""
    result = decoded(data, NETWORK)
    wanted, state = result.pop("DriverConfig", {}), result.pop("State", {})
    ipam = result.get("IPAM") or {}
    driver = ipam.pop("Driver", None) or {}
    return {
        **result,
        "Scope": "swarm",
        "Driver": state.get("Name") or wanted.get("Name") or "overlay",
        "Options": state.get("Options") or wanted.get("Options"),
        "ConfigFrom": {"Network": result.get("ConfigFrom", "")},
        "IPAM": {**ipam, "Driver": driver.get("Name"), "Options": driver.get("Options")},
    }
