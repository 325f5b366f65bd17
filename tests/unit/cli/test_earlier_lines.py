"""The releases' commands and flags exist, and their lines are taken, with a warning where that is due."""

import json
import shlex
from pathlib import Path

import click
import pytest

from shoal.cli.main import shoal
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.beside_docker.cluster import furnish
from tests.unit.cli.conftest import Run

RELEASED = Path(__file__).with_name("released_flags.txt")
"""Each line has a released command and its flags; one that takes a value ends with `=`."""
CREATE, UPDATE = "service create -d --no-resolve-image", "service update -d"


def test_every_released_flag_is_there() -> None:
    for line in RELEASED.read_text().splitlines():
        name, _, flags = line.partition(":")
        command: click.Command | None = shoal
        for word in name.split()[1:]:
            assert isinstance(command, click.Group), name
            command = command.get_command(click.Context(command), word)
        assert command is not None, name
        known = {
            flag + "=" * (not option.is_flag)
            for option in command.params
            if isinstance(option, click.Option)
            for flag in (*option.opts, *option.secondary_opts)
        }
        assert not set(flags.split()) - known, name


@pytest.mark.parametrize(
    ("line", "warning", "sent"),
    [
        (f"{CREATE} -l 'a b=1' i", "holds blanks", '"a b": "1"'),
        (f"{CREATE} --mount source=,target=/x i", "source is empty", '"Target": "/x"'),
        (f'{CREATE} --entrypoint "it\'s so" i', "split at blanks", '["it\'s", "so"]'),
        (f"{CREATE} --entrypoint 'a \"b c\"' i", "every blank", '["a", "b c"]'),
        (f"{CREATE} --no-healthcheck --health-cmd x i", "no effect", '["NONE"]'),
        (f"{CREATE} --network name=front,alias=Web i", "lower case", '["web"]'),
        (f"{CREATE} -e MINE i", "your environment", "MINE=mine"),
        (f"{CREATE} -e NOT_SET --entrypoint 'a b' i", "", '["NOT_SET"]'),
        (f"{UPDATE} --label-add a=1 --label-rm a web", "it is kept", '"a": "1"'),
        (f"{UPDATE} --label-add a=1 --label-rm b web", "", '"a": "1"'),
        (f"{UPDATE} --rollback --replicas 0 web", "no effect: --replicas", '"Name": "web"'),
        ("network create --subnet '' new", "not given", '"Name": "new"'),
    ],
)
def test_a_line_is_taken(
    engine: FakeEngine, run: Run, monkeypatch: pytest.MonkeyPatch, line: str, warning: str, sent: str
) -> None:
    furnish(engine)
    monkeypatch.setenv("MINE", "mine")
    done = run(*shlex.split(line))
    assert done.status == 0, done.err
    assert warning in done.err, done.err
    assert bool(done.err) == bool(warning), done.err
    assert sent in json.dumps(engine.calls[-1].body)


def test_a_network_with_capitals_is_found(engine: FakeEngine, run: Run) -> None:
    furnish(engine)
    engine.on("GET", "/networks/Net", {"Id": "the-id"})
    assert "taken as typed" in run(*CREATE.split(), "--network", "name=Net", "i").err
    assert engine.calls[-1].body["TaskTemplate"]["Networks"] == [{"Target": "the-id"}]


@pytest.mark.parametrize("line", ["service ls", "stack services s", "network ls", "ps"])
def test_lists_print_whole_ids(engine: FakeEngine, run: Run, line: str) -> None:
    id = "a" * 25
    engine.on(
        "GET",
        "/services",
        [{"ID": id, "Spec": {"Name": "s_a", "TaskTemplate": {"ContainerSpec": {"Image": "i"}}}}],
    )
    engine.on("GET", "/networks", [{"Id": id, "Name": "n", "Driver": "overlay", "Scope": "swarm"}])
    engine.on("GET", "/containers/json", [{"Id": id}])
    assert [run(*line.split(), "-q", *more).out for more in ([], ["--no-trunc"])] == [
        f"{id[:12]}\n",
        f"{id}\n",
    ]
