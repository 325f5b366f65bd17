"""`shoal` beside the docker client: the same line asks the cluster for the same, and prints the same."""

from pathlib import Path

import pytest

from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.beside_docker.cluster import (
    ENVIRONMENT,
    FILES,
    asked,
    furnish,
    is_read,
    lines,
    words,
)
from tests.unit.cli.beside_docker.recorded import DOCKER
from tests.unit.cli.conftest import Run

FORGOTTEN = {
    "service update -d --health-start-interval 1s web",
    "service update -d --memory-swap 1g --memory-swappiness 10 plain",
    "service update -d --publish-rm 90 hosted",  # where the port is one of the host
    "service update -d --image nginx:2 web",  # to pin the image, as it does in `service create`
}
"""Lines that docker takes and does not carry out in full; shoal does."""
MORE = {"node ls", "node ps -q"}
"""Lists with a column more, or with whole ids, as docker has them in `service ps -q`."""


def _shown(text: str) -> list[str]:
    """What is printed, without blanks at the ends of lines."""
    return [line.rstrip() for line in text.splitlines()]


@pytest.mark.parametrize("line", lines())
def test_the_same_line_asks_for_the_same(
    line: str, engine: FakeEngine, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    for name, value in {**ENVIRONMENT, "DOCKER_CONFIG": str(tmp_path)}.items():
        monkeypatch.setenv(name, value)
    furnish(engine)
    done = run(*words(line, tmp_path))
    expected = DOCKER["answers"][line]
    assert (done.status != 0) == expected["fails"], done.err
    assert (asked(line, engine.calls) == expected["requests"]) is (line not in FORGOTTEN), done.err
    if is_read(line) and not expected["fails"]:
        assert (_shown(done.out) == _shown(expected["prints"])) is (line not in MORE), done.out
