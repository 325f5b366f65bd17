"""Plays a scene on a cluster, whichever engine that runs.

The daemons have no quick timers, because the stories are about the default ones.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from shoal.tools.playground.layout import CLIENT
from tests.compare.behaviour.events import EVENTS
from tests.compare.behaviour.scenes import HERE, Scene, Story
from tests.support.cluster import Cluster

SHOAL_COMPOSE = "shoal compose"
AT_ONCE = 5
"""So many stories run up to their first event side by side. With twenty on two cores, the stories mostly ask
again and again, and the daemons get too little time to answer."""


class Seen(NamedTuple):
    """One observation."""

    wanted: str
    got: str


class Outcome(NamedTuple):
    """What came of a scene."""

    seen: dict[str, dict[str, Seen]]
    """By story, and by what was looked at."""
    broken: dict[str, str]
    """The last output of each story that did not reach its end."""


class _Script:
    """A running script. It names each event that it waits for, and goes on when it gets a line."""

    def __init__(self, cluster: Cluster, name: str, script: str, folder: Path, compose: str) -> None:
        self._folder = folder / name
        self._folder.mkdir()
        (self._folder / "seen").touch()
        place = cluster.playground
        self._process = place.popen(
            CLIENT,
            ["bash", "-c", f"cd {self._folder}; . {HERE}/words.sh\n{script}"],
            env=place.environment(CLIENT)
            | {
                "S": name,
                "STORIES": str(HERE),
                "PLAYGROUND": str(place.layout.directory),
                "COMPOSE": compose,
            },
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._awaited: str | None = None

    def awaited(self) -> str:
        """Wait until it waits for an event, and return that; "" if it has ended."""
        assert self._process.stdout
        if self._awaited is None:
            self._awaited = self._process.stdout.readline().strip()
        return self._awaited

    def go_on(self) -> None:
        assert self._process.stdin
        self._awaited = None
        print(file=self._process.stdin, flush=True)

    def failure(self) -> str:
        """Wait for its end. Return its last output if it failed, or waited for an event in vain."""
        self._process.communicate()
        log = (self._folder / "log").read_text(errors="replace")
        return f"status {self._process.returncode}: {log[-600:]}" if self._process.returncode else ""

    def seen(self) -> dict[str, Seen]:
        rows = (line.split("\t") for line in (self._folder / "seen").read_text().splitlines())
        return {what: Seen(wanted, got) for what, wanted, got in rows}

    def close(self) -> None:
        with self._process:
            self._process.kill()


def play(scene: Scene, cluster: Cluster, folder: Path, compose: str = SHOAL_COMPOSE) -> Outcome:
    """Run the stories side by side. Each event happens once, when all of them wait or have ended.

    `compose` is the command that the stories' word of that name runs.
    """
    failure = _Script(cluster, "given", scene.given, folder, compose).failure()
    assert not failure, failure
    with ExitStack() as stack:
        starting = ThreadPoolExecutor(AT_ONCE)
        stack.callback(starting.shutdown, wait=False, cancel_futures=True)

        def start(story: Story) -> tuple[str, _Script]:
            script = _Script(cluster, story.name, story.script, folder, compose)
            stack.callback(script.close)
            script.awaited()
            return story.name, script

        scripts = dict(starting.map(start, scene.stories))
        for event in scene.events:
            waiting = [script for script in scripts.values() if script.awaited() == event]
            EVENTS[event](cluster)
            for script in waiting:
                script.go_on()
        broken = {name: failure for name, script in scripts.items() if (failure := script.failure())}
        return Outcome({name: script.seen() for name, script in scripts.items()}, broken)


def tidy(cluster: Cluster) -> None:
    """Remove what belongs to single hosts, and so escapes `Cluster.clear`."""
    for host in cluster.hosts:
        if plain := cluster.docker("ps", "--all", "--quiet", "--filter", "is-task=false", host=host):
            cluster.docker("rm", "--force", *plain.split(), host=host)
    cluster.clear()
    for host in cluster.hosts:
        listed = ("network", "ls", "--quiet", "--filter", "type=custom", "--filter", "scope=local")
        for network in cluster.docker(*listed, host=host).split():
            if cluster.inspect("network", network, host)["Name"] != "docker_gwbridge":
                cluster.docker("network", "rm", network, host=host)
