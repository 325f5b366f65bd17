"""Types for the engine's JSON, so that mypy knows its keys. They are plain dicts when the code runs.

Only the keys that deployments and waits use are declared. `typed.spec_of` gives a whole spec as a struct.
"""

# ruff: noqa: UP013 (a small part of an answer reads best in one line)

from collections.abc import Collection
from typing import NotRequired, TypedDict

_Empty = TypedDict("_Empty", {})
_Index = TypedDict("_Index", {"Index": int})
_Replicated = TypedDict("_Replicated", {"Replicas": int}, total=False)
_Job = TypedDict("_Job", {"MaxConcurrent": int, "TotalCompletions": int}, total=False)
RestartsJson = TypedDict("RestartsJson", {"Condition": str, "MaxAttempts": int}, total=False)
_Placement = TypedDict("_Placement", {"Platforms": list[object]}, total=False)
_Labelled = TypedDict("_Labelled", {"Labels": dict[str, str]}, total=False)
_Config = TypedDict("_Config", {"ConfigName": str})
MountJson = TypedDict("MountJson", {"Target": str, "VolumeOptions": _Labelled})


class ModeJson(TypedDict, total=False):
    Replicated: _Replicated
    Global: _Empty
    ReplicatedJob: _Job
    GlobalJob: _Empty


class ContainerJson(TypedDict, total=False):
    Image: str
    TTY: bool
    Mounts: list[MountJson]
    Configs: list[_Config]


class ListedContainerJson(TypedDict):
    Image: str
    ImageID: str
    Labels: dict[str, str]


class TemplateJson(TypedDict, total=False):
    ContainerSpec: ContainerJson
    RestartPolicy: RestartsJson | None
    Placement: _Placement


class SpecJson(_Labelled, total=False):
    """A service's spec. Those of secrets and configs have its name and labels, too."""

    Name: str
    TaskTemplate: TemplateJson
    Mode: ModeJson | None


class ObjectJson(TypedDict, total=False):
    """What services, secrets and configs have in common."""

    ID: str
    Version: _Index
    Spec: SpecJson


_Update = TypedDict("_Update", {"State": str, "Message": str, "Cause": str}, total=False)
_Counts = TypedDict("_Counts", {"RunningTasks": int, "DesiredTasks": int, "CompletedTasks": int}, total=False)
_Rollout = TypedDict("_Rollout", {"LastGood": object, "Share": str}, total=False)


class ServiceJson(ObjectJson, total=False):
    PreviousSpec: SpecJson
    UpdateStatus: _Update | None
    ServiceStatus: _Counts
    Rollout: _Rollout
    Stopped: bool


class HoldJson(TypedDict):
    """The data guard keeps a task waiting: `cluster.api.readiness.HoldReport`."""

    Kind: str
    Why: str
    Ways: list[str]


class ReadinessJson(TypedDict):
    """The managers' verdict on a service: `cluster.api.readiness.ServiceReadiness`."""

    Ready: bool
    Proven: bool
    Wanted: int
    Reached: int
    Stuck: str
    Hold: NotRequired[HoldJson | None]


_Container = TypedDict("_Container", {"ContainerID": str, "AnonymousVolumes": list[str]}, total=False)


class StatusJson(TypedDict, total=False):
    """A task's status. `Message` and `Err` are for people; code decides by `State` and `Reason`."""

    State: str
    Reason: str
    Timestamp: str
    Message: str
    Err: str
    ContainerStatus: _Container


class TaskJson(TypedDict, total=False):
    ID: str
    CreatedAt: str
    ServiceID: str
    NodeID: str
    Slot: int
    Spec: TemplateJson
    Status: StatusJson
    DesiredState: str


_NodeSpec = TypedDict("_NodeSpec", {"Availability": str}, total=False)
_Host = TypedDict("_Host", {"Hostname": str}, total=False)
_State = TypedDict("_State", {"State": str})
NodeJson = TypedDict("NodeJson", {"ID": str, "Spec": _NodeSpec, "Description": _Host, "Status": _State})
NetworkJson = TypedDict("NetworkJson", {"Id": str, "Name": str, "Scope": str})
_Volume = TypedDict("_Volume", {"Name": str})
VolumesJson = TypedDict("VolumesJson", {"Volumes": list[_Volume]}, total=False)
ImageJson = TypedDict("ImageJson", {"Reference": str, "Problem": str, "Bases": dict[str, str]})
ImageConfigJson = TypedDict(
    "ImageConfigJson",
    {"Volumes": dict[str, object], "Env": list[str], "ExposedPorts": Collection[str]},
    total=False,
)
LocalImageJson = TypedDict("LocalImageJson", {"Config": ImageConfigJson}, total=False)
ProblemJson = TypedDict(
    "ProblemJson",
    {
        "Key": str,
        "Kind": str,
        "Stack": str,
        "Severity": str,
        "Text": str,
        "Advice": str,
        "PartOf": str,
        "Affects": list[str],
    },
)
OverviewJson = TypedDict("OverviewJson", {"ProblemDetails": list[ProblemJson]}, total=False)
AddressJson = TypedDict("AddressJson", {"Service": str, "URL": str, "EveryNode": bool})
MaintenanceJson = TypedDict(
    "MaintenanceJson", {"Enabled": bool, "Message": str, "User": str, "Since": str, "Warnings": list[str]}
)
AddressesJson = TypedDict(
    "AddressesJson",
    {
        "Addresses": list[AddressJson],
        "Warnings": list[str],
        "Domain": NotRequired[str],
        "BaseDomain": NotRequired[str],
        "Unchecked": NotRequired[list[str]],
        "Maintenance": NotRequired[MaintenanceJson],
    },
)


class ProposalJson(TypedDict, total=False):
    """The body of POST /shoal/plan."""

    Services: list[SpecJson]
    Remove: list[str]


_Place = TypedDict("_Place", {"Slot": int})
_Misfit = TypedDict("_Misfit", {"Slot": int, "Reason": str, "Instead": str, "Waits": bool})
RefusalJson = TypedDict("RefusalJson", {"Kind": str, "Name": str, "Message": str})
LineJson = TypedDict("LineJson", {"Text": str, "Topic": str, "Service": str})


class PlannedJson(TypedDict, total=False):
    """What a plan does to one service."""

    Name: str
    Action: str
    Stops: list[_Place]
    Replaced: list[_Place]
    Moves: list[_Place]
    Unplaced: list[_Misfit]


class PlanJson(TypedDict, total=False):
    """The answer of POST /shoal/plan."""

    Services: list[PlannedJson]
    Objects: list[object]
    Complete: bool
    EmptyVolumes: list[RefusalJson]
    UnreachedVolumes: list[RefusalJson]
    UnknownVolumes: list[str]
    StackWarnings: list[str]
    Sentences: list[str]
    Lines: list[LineJson]


class ExpiryJson(TypedDict):
    """A stack is removed at this time."""

    Stack: str
    At: str
    After: float
    Volumes: bool
    Variables: bool
