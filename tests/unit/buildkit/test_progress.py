"""What a client hears of a build."""

import asyncio
from typing import Any

from tests.fakes.clock import ManualClock
from worker.build.syntax import dockerfile, stages
from worker.buildkit.messages import wire
from worker.buildkit.progress import MAX_LOG, Progress
from worker.images.oci.manifest import Platform

MACHINE = Platform("amd64", "linux")


def stage(text: str) -> stages.Stage:
    return stages.read(dockerfile.read(text), {}, stages.predefined(MACHINE, MACHINE, "")).all[0]


async def heard(progress: Progress) -> list[Any]:
    return [status async for status in progress.follow()]


async def test_steps_are_numbered_and_end() -> None:
    progress = Progress(ManualClock())
    early = asyncio.create_task(heard(progress))
    found = stage("FROM busybox AS base\nENV A=b\nRUN one  \\\n  two\nCOPY a b")
    with progress.loading("busybox"):
        report = progress.of_stage(found, found.instructions)
    for instruction in (found.begins, *found.instructions):
        report.step(instruction)
        if instruction.name == "COPY":
            report.cached()
        report.output(2, b"said\n")
        report.made("sha256:0")
        await asyncio.sleep(0)
    report.step(found.instructions[1])
    report.failed("exit code: 1")
    progress.end()
    said = await heard(progress)
    assert await early == said
    ends = [each for status in said for each in status.vertexes if each.HasField("completed")]
    assert [(each.name, each.cached, each.error) for each in ends] == [
        ("[internal] load metadata for docker.io/library/busybox:latest", False, ""),
        ("[base 1/3] FROM docker.io/library/busybox:latest", False, ""),
        ("[base 2/3] RUN one two", False, ""),
        ("[base 3/3] COPY a b", True, ""),
        ("[base 4/3] RUN one two", False, "exit code: 1"),
    ]


async def test_a_command_may_write_without_end() -> None:
    progress = Progress(ManualClock())
    vertex = progress.vertex("RUN yes")
    for _ in range(5):
        vertex.log(1, bytes(1 << 20))
    progress.end()
    logs = [each.message for status in await heard(progress) for each in status.logs]
    assert sum(map(len, logs)) < MAX_LOG + 100
    assert logs[-1].endswith(b"\n[output clipped, log limit 2MiB reached]\n")


def test_messages_are_as_protobuf_has_them() -> None:
    packet = wire.Packet(type=1, id=300, data=b"ab")
    assert packet.SerializeToString() == b"\x08\x01\x18\xac\x02\x22\x02ab"
    solve = wire.Solve.FromString(b"\x0a\x01r\x3a\x06\x0a\x01k\x12\x01v\xfa\x01\x01x")  # field 31 is unknown
    assert (solve.ref, dict(solve.attrs)) == ("r", {"k": "v"})
