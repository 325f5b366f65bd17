"""A dump counts only if it is whole, and a backup names the mounts that it lacks."""

import asyncio
import re

import pytest
from msgspec.structs import replace

from cluster.errors import Forbidden, InvalidArgument, Unavailable
from cluster.extensions.backup import DUMP, LOAD
from cluster.objects import Service, Task
from cluster.protocol.frames import MAX_PAYLOAD, WINDOW, Frame, FrameParser, Kind
from cluster.protocol.tunnels import TunnelRequest
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.values.task_output import quote_of, with_quote
from manager.rbac.changes import only_scales_or_restarts
from manager.rbac.task_access import check_entry
from manager.store import Transaction, View
from shoal.backup.coverage import mounts_left_out
from shoal.backup.dumps import command_output
from worker.api.caller import ASKS


def dumped(*frames, stdin=None):
    """Return the output of a command that sends these frames, and the frames that its node got."""
    sent = []

    async def received():
        for frame in frames:
            yield frame.encoded()[:5]
            yield frame.encoded()[5:]

    async def send(data):
        sent.extend(FrameParser().feed(data))

    async def read():
        return b"".join([piece async for piece in command_output(received(), send, stdin)])

    return asyncio.run(read()), sent


def test_a_dump_is_the_standard_output_and_all_output_earns_credit():
    pair = Frame(Kind.DATA, 0, b"d" * MAX_PAYLOAD), Frame(Kind.STDERR, 0, b"e" * MAX_PAYLOAD)
    output, sent = dumped(*pair * (WINDOW // MAX_PAYLOAD), Frame(Kind.EXIT, 0, bytes(4)))
    assert output == b"d" * WINDOW
    assert [each.kind for each in sent[:2]] == [Kind.OPEN, Kind.END]
    assert sum(int.from_bytes(each.payload) for each in sent[2:]) == 2 * WINDOW


@pytest.mark.parametrize(
    ("ending", "reason"),
    [
        (
            [Frame(Kind.STDERR, 0, b"no\nrole\n"), Frame(Kind.EXIT, 0, (3).to_bytes(4))],
            'code 3; it wrote "no role"$',
        ),
        ([Frame(Kind.CLOSE, 0, b"the task has ended")], "the task has ended"),
        ([], "task was lost"),
    ],
)
def test_a_dump_that_does_not_end_well_fails(ending, reason):
    with pytest.raises(Unavailable) as caught:
        dumped(Frame(Kind.DATA, 0, b"half"), *ending)
    assert re.search(reason, with_quote(str(caught.value), quote_of(caught.value)))
    assert "role" not in str(caught.value)


async def long_input():
    for _ in range(3):
        yield b"i" * (WINDOW // 2 + 1)


def test_a_load_command_gets_all_of_its_input_and_then_the_end():
    _, sent = dumped(
        Frame(Kind.CREDIT, 0, WINDOW.to_bytes(4)), Frame(Kind.EXIT, 0, bytes(4)), stdin=long_input()
    )
    assert b"".join(each.payload for each in sent) == b"i" * 3 * (WINDOW // 2 + 1)
    assert sent[-1].kind == Kind.END


def test_a_load_command_that_ends_without_giving_credit_has_failed():
    with pytest.raises(Unavailable, match="before it had read"):
        dumped(Frame(Kind.EXIT, 0, bytes(4)), stdin=long_input())


@pytest.mark.parametrize("text", ["", "''", "sh -c 'open", "pg_dump | gzip", '["pg_dump"]'])
def test_a_command_that_would_not_run_as_meant_is_refused(text):
    with pytest.raises(InvalidArgument, match=DUMP.label):
        DUMP.parse(text)


def test_mounts_with_data_that_no_backup_has_are_named():
    mounts = [
        {"Type": "bind", "Source": "/srv", "Target": "/a"},
        {"Target": "/b"},
        {"Type": "cluster", "Source": "disk", "Target": "/c"},
        {"Type": "volume", "Source": "named", "Target": "/d"},
        {"Type": "tmpfs", "Target": "/e"},
    ]
    service = {"Spec": {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}}}
    assert [each.what for each in mounts_left_out(service)] == [
        "bind mount /srv of db at /a",
        "anonymous volume of db at /b",
        "cluster volume disk of db at /c",
    ]


@pytest.mark.parametrize("label", [DUMP.label, LOAD.label])
def test_only_an_admins_dump_command_runs_in_a_task_with_power_over_its_node(label):
    bound = TaskSpec(container_spec=ContainerSpec(mounts=[Mount(type="bind", source="/srv", target="/a")]))
    spec = ServiceSpec(name="db", labels={label: "dump"}, task_template=bound)

    def enter(spec):
        view = Transaction(View.empty())
        view.create(Service(id="db", spec=spec))
        request = TunnelRequest("exec", "db", command=("dump",), dump=True)
        check_entry(view, ASKS.get(), Task(id="old", service_id="db", spec=bound), request)

    enter(spec)
    other = replace(spec, labels={label: "other"})
    assert not only_scales_or_restarts(spec, other)
    with pytest.raises(Forbidden, match="has changed"):
        enter(other)
    with pytest.raises(Forbidden, match="finish the update"):
        enter(replace(spec, task_template=TaskSpec(container_spec=ContainerSpec())))
