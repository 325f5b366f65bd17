"""Declares the fields of BuildKit's messages that Shoal reads or writes, by number.

Sources: control.proto, gateway.proto, ops.proto, worker.proto, caps.proto, filesync.proto, auth.proto,
secrets.proto and ssh.proto in github.com/moby/buildkit; wire.proto and stat.proto in
github.com/tonistiigi/fsutil. What is not listed is passed over by protobuf's rules.
"""

from typing import Any

from worker.protobuf import messages

_FIELDS = {
    "Platform": "architecture=1 os=2 variant=3 os_version=4",
    "Version": "package=1 version=2 revision=3",
    "Worker": "id=1 labels=2:map platforms=3:*Platform version=5:Version",
    "ListWorkers": "filter=1:*",
    "Workers": "record=1:*Worker",
    "Nothing": "",
    "Info": "version=1:Version",
    "Exporter": "type=1 attrs=2:map",
    "Solve": "ref=1 definition=2:Definition exporter=3 exporter_attrs=4:map session=5 "
    "frontend=6 attrs=7:map cache=8:CacheOptions "
    "entitlements=9:* inputs=10:bytesmap internal=11:bool source_policy=12:bytes exporters=13:*Exporter "
    "session_exporter=14:bool source_policy_session=15 compatibility_version=16:int proxy_network=17:bool",
    "CacheOptions": "export_ref=1 exports=4:*Exporter",
    "Solved": "response=1:map",
    "WatchStatus": "ref=1",
    "WantHistory": "active=1:bool ref=2 at_once=3:bool filter=4:* limit=5:int",
    "HistoryRecord": "ref=1 frontend=2 attrs=3:map exporters=4:*Exporter error=5:Error created=6:Time "
    "completed=7:Time response=9:map cached=15:int steps=16:int done=17:int warnings=19:int",
    "HistoryEvent": "type=1:int record=2:HistoryRecord",
    "ChangeHistory": "ref=1 pinned=2:bool delete=3:bool finalize=4:bool",
    "Time": "seconds=1:int nanos=2:int",
    "Vertex": "digest=1 inputs=2:* name=3 cached=4:bool started=5:Time completed=6:Time error=7",
    "Progress": "id=1 vertex=2 name=3 current=4:int total=5:int timestamp=6:Time started=7:Time "
    "completed=8:Time",
    "Log": "vertex=1 timestamp=2:Time stream=3:int message=4:bytes",
    "Warning": "vertex=1 level=2:int short=3:bytes detail=4:*bytes url=5",
    "Status": "vertexes=1:*Vertex statuses=2:*Progress logs=3:*Log warnings=4:*Warning",
    "DiskUsage": "filter=1:*",
    "UsageRecord": "id=1 mutable=2:bool in_use=3:bool size=4:int created=6:Time used=7:Time uses=8:int "
    "description=9 type=10 shared=11:bool parents=12:*",
    "Usage": "record=1:*UsageRecord",
    "Prune": "filter=1:* all=2:bool keep_duration=3:int reserved=4:int most=5:int least_free=6:int",
    "Capability": "id=1 enabled=2:bool",
    "Pong": "frontend=1:*Capability llb=2:*Capability workers=3:*Worker",
    "Reference": "id=1 definition=2:Definition",
    "Result": "reference=3:Reference metadata=10:bytesmap",
    "SolveFrontend": "definition=1:Definition frontend=2 options=3:map inputs=13:bytesmap "
    "source_policies=15:*bytes",
    "Definition": "operations=1:*bytes metadata=2:bytesmap",
    "Operation": "inputs=1:*Input source=3:Source",
    "Input": "digest=1",
    "Source": "identifier=1 attrs=2:map",
    "WantFile": "reference=1 path=2",
    "FileStatus": "stat=1:Stat",
    "FrontendSolved": "result=3:Result",
    "Error": "code=1:int message=2",
    "Return": "result=1:Result error=2:Error",
    "Check": "service=1",
    "Health": "status=1:int",
    "Bytes": "data=1:bytes",
    "Stat": "path=1 mode=2:int uid=3:int gid=4:int size=5:int modified=6:int link=7 major=8:int minor=9:int "
    "attributes=10:bytesmap",
    "Packet": "type=1:int stat=2:Stat id=3:int data=4:bytes",
    "WantCredentials": "host=1",
    "Credentials": "username=1 secret=2",
    "WantSecret": "id=1",
    "Secret": "data=1:bytes",
    "CheckAgent": "id=1",
}

wire: Any = messages("shoal.buildkit", _FIELDS)
"""This namespace has a class for each message."""


def at(nanoseconds: int) -> Any:
    """Convert nanoseconds since the epoch to a protobuf timestamp."""
    return wire.Time(seconds=nanoseconds // 10**9, nanos=nanoseconds % 10**9)
