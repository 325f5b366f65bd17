"""The network plane of one host, driven by JSON lines, in that host's namespaces (see the `lab` fixture)."""

import asyncio
import copy
import gc
import json
import os
import sys
from collections.abc import Mapping
from contextlib import nullcontext
from pathlib import Path
from threading import get_ident
from types import SimpleNamespace
from typing import Any

import msgspec

from cluster.errors import ShoalError
from cluster.protocol.dataplane import DataplaneChanges
from cluster.seams import SystemClock
from cluster.spec import NetworkSpec
from netplane.kernel import restoring
from netplane.model import Attachment, SandboxSpec
from netplane.node import taken_ports
from netplane.plane import NetPlane
from tests.host.netplane.faults import Faults

faults = Faults()
WITH_IPV6 = NetworkSpec(name="bridge", driver="bridge", scope="local", enable_ipv6=True)


async def create_cancelled(plane: NetPlane, spec: SandboxSpec) -> int:
    """Create again and again, cancelled ever later; how often it was cut short."""
    cut = 0
    for step in range(60):
        creating = asyncio.create_task(plane.create_sandbox(spec))
        await asyncio.sleep(step * 0.0003)
        creating.cancel()
        (outcome,) = await asyncio.gather(creating, return_exceptions=True)
        cut += isinstance(outcome, asyncio.CancelledError)
        await plane.remove_sandbox(spec.id)
    return cut


async def storm(plane: NetPlane, spec: SandboxSpec, times: int) -> None:
    """Create and remove the sandbox, two at once, over and over."""
    other = msgspec.structs.replace(
        spec,
        id=f"{spec.id}-other",
        attachments=(Attachment(spec.attachments[0].network_id, "10.0.1.99/24"),),
    )
    for _ in range(times // 2):
        await asyncio.gather(plane.create_sandbox(spec), plane.create_sandbox(other))
        await asyncio.gather(plane.remove_sandbox(spec.id), plane.remove_sandbox(other.id))


async def succeed(plane: NetPlane, spec: SandboxSpec) -> None:
    """Remove a sandbox, and create the next one ever later after its address is free."""
    other, left = msgspec.structs.replace(spec, id=f"{spec.id}-other"), asyncio.Event()
    plane.notice = lambda action, *_: left.set() if action == "disconnect" else None
    for turns in range(4):
        await plane.create_sandbox(spec)
        left.clear()
        removing = asyncio.create_task(plane.remove_sandbox(spec.id))
        await left.wait()
        for _ in range(turns):
            await asyncio.sleep(0)
        await asyncio.gather(plane.create_sandbox(other), removing)
        await plane.remove_sandbox(other.id)


async def network_storm(plane: NetPlane, spec: NetworkSpec, times: int) -> None:
    """Make and remove the network, over and over."""
    for _ in range(times):
        await plane.create_network(spec)
        await plane.remove_network(spec.name)


async def census() -> dict[str, int]:
    """What this process holds at rest.

    By itself the plane reads the kernel's links, routes and rules now and then, in threads, and holds them
    for that moment. So two counts in a row must be the same, with no thread at work.
    """
    last = None
    async with asyncio.timeout(30):
        while (found := _held_at_rest()) is None or found != last:
            last = found
            await asyncio.sleep(0.1)
    return found


def _held_at_rest() -> dict[str, int] | None:
    if _threads_work():
        return None
    gc.collect()
    return {"objects": len(gc.get_objects()), "files": len(os.listdir("/proc/self/fd"))}


def _threads_work() -> bool:
    """A pool's thread waits for work in `_worker`, and a relay's reaper for its end in `_try_wait`."""
    others = [frame for id, frame in sys._current_frames().items() if id != get_ident()]
    return any(frame.f_code.co_name not in ("_worker", "_try_wait") for frame in others)


async def carry_out(plane: NetPlane, verb: str, arguments: list[Any]) -> Any:
    """One call."""
    match verb:
        case "start" | "stop" | "leave":
            return await getattr(plane, verb)()
        case "join" | "tell_teams":
            return await getattr(plane, verb)(*arguments)
        case "apply":
            return await plane.apply(msgspec.json.decode(arguments[0], type=DataplaneChanges))
        case "create":
            return await plane.create_sandbox(msgspec.json.decode(arguments[0], type=SandboxSpec))
        case "create_many":
            specs = msgspec.json.decode(arguments[0], type=list[SandboxSpec])
            return await asyncio.gather(*(plane.create_sandbox(spec) for spec in specs))
        case "create_cancelled":
            return await create_cancelled(plane, msgspec.json.decode(arguments[0], type=SandboxSpec))
        case "storm":
            return await storm(plane, msgspec.json.decode(arguments[0], type=SandboxSpec), arguments[1])
        case "succeed":
            return await succeed(plane, msgspec.json.decode(arguments[0], type=SandboxSpec))
        case "network_storm":
            return await network_storm(
                plane, msgspec.json.decode(arguments[0], type=NetworkSpec), arguments[1]
            )
        case "census":
            return await census()
        case "fail_at":
            return faults.fail_at(*arguments)
        case "killed_at":
            faults.kill_at(arguments[0])
            await plane.create_sandbox(spec := msgspec.json.decode(arguments[1], type=SandboxSpec))
            await plane.remove_sandbox(spec.id)
            return faults.fail_at(0)
        case "lack_egress_hook":
            return faults.lack_egress_hook()
        case "remove":
            return await plane.remove_sandbox(*arguments)
        case "remove_many":
            return await asyncio.gather(*(plane.remove_sandbox(each) for each in arguments[0]))
        case "withdraw" | "restore" | "close_ports" | "open_ports" | "silence" | "speak":
            return await getattr(plane, verb)(*arguments)
        case "trace":
            return await plane.trace(*arguments)
        case "drops":
            return await plane.drops()
        case "visited":
            return sorted(await plane.visited())
        case "spare":
            plane._cluster.spare = arguments[0]
            return None
        case "withdrawn":
            return sorted(plane._withdrawn)
        case "flaws":
            return await plane.flaws()
        case "hold_repairs":
            return await plane._work.lock.acquire()
        case "flaws_before_repairs":  # those that wait for the lock would come first
            repairer = copy.copy(plane._repairer)
            repairer._work = SimpleNamespace(lock=nullcontext(), run=plane._work.run)
            flaws = await repairer.flaws()
            plane._work.lock.release()
            return flaws
        case "patient":
            restoring._CALM = 0.0  # or who changes many things in a row is answered ever later
            return None
        case "subnets":
            await plane.look_at_subnets()
            return plane.subnets
        case "taken":
            return plane.taken_ports
        case "ports_blocked":
            if not arguments:  # with any, the plane must have looked by itself
                await plane._other_rules.look()
            return [[each.protocol, each.ranges, each.remedy] for each in plane.ports_blocked]
        case "look_for_updates":
            await plane._renewals.look()
            return [each.text for each in plane.outdated]
        case "look_often":
            taken_ports.LOOK_SECONDS, plane._mesh_ports.free_seconds = 0.05, arguments[0]
            plane._relays.ipv6.linger_seconds = 0
            return None
        case "impatient_with_resolver":
            plane._resolver.linger_seconds = 0
            sys.modules["netplane.names.resolver.handles"].IDLE_SECONDS = 1
            return None
        case "count_queries":
            return await plane.count_queries()
        case "look_never":
            taken_ports.LOOK_SECONDS = 3600
            return None
        case "look_at_host":
            await plane._work.run(plane._sysctls.look_again)
            return await plane._work.run(plane._balancers.host.forward)
        case "encryption" | "warnings":
            return getattr(plane, verb)
        case "sandboxes" | "networks":
            return getattr(plane, verb)()
        case "attach":
            return await plane.attach(arguments[0], msgspec.json.decode(arguments[1], type=Attachment))
        case "detach":
            return await plane.detach(*arguments)
        case "rename":
            return await plane.rename(*arguments)
        case "create_network":
            return await plane.create_network(msgspec.json.decode(arguments[0], type=NetworkSpec))
        case "remove_network":
            return await plane.remove_network(*arguments)
    raise ValueError(verb)


async def main() -> None:
    """Serve until stdin ends."""
    setting = Path(sys.argv[1]).with_name("no-drop")
    plane = NetPlane(
        state_dir=Path(sys.argv[1]),
        run_dir=Path(sys.argv[2]),
        node_hostname=sys.argv[3],
        clock=SystemClock(),
        spare=0,
        metrics_ports=[9323],
        cgroup=sys.argv[4],
        fast_path=bool(sys.argv[5]),
        **({"forward_no_drop": json.loads(setting.read_text())} if setting.exists() else {}),
        **({"bridge": WITH_IPV6} if setting.with_name("ipv6").exists() else {}),
    )
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=1 << 24)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    while line := await reader.readline():
        verb, *arguments = json.loads(line)
        try:
            reply: dict[str, Any] = {"ok": await carry_out(plane, verb, arguments)}
        except ShoalError as error:
            reply = {"error": type(error).__name__, "message": str(error)}
        sys.stdout.buffer.write(msgspec.json.encode(reply, enc_hook=_plain) + b"\n")
        sys.stdout.buffer.flush()


def _plain(value: object) -> object:
    return dict(value) if isinstance(value, Mapping) else str(value)


if __name__ == "__main__":
    asyncio.run(main())
