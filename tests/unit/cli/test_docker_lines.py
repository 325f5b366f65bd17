"""Commands take their lines as docker does."""

import shlex

import pytest

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.beside_docker.cluster import furnish
from tests.unit.cli.conftest import Run

CREATE = "service create -d --no-resolve-image"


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


@pytest.mark.parametrize(
    "line",
    [
        f"{CREATE} -l 'a b=1' i",
        f"{CREATE} --mount source=,target=/x i",
        f'{CREATE} --entrypoint "it\'s so" i',
        "network create --subnet '' new",
    ],
)
def test_a_line_that_docker_refuses_is_refused(engine: FakeEngine, run: Run, line: str) -> None:
    furnish(engine)
    done = run(*shlex.split(line))
    assert done.status == 2, done.err
    assert [call.path for call in engine.calls if call.method != "GET"] == []
