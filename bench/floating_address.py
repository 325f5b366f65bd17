"""The holder of a floating address loses its power: how long until a client is served again."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.cluster import (
    SHOAL,
    Options,
    create,
    leader,
    playground,
    sleepers,
    until,
    wait_healthy,
    wait_running,
)
from bench.peer import Daemon
from bench.report import Bar, listed, percentile
from shoal.tools.playground.layout import CLIENT
from shoal.tools.playground.playground import Playground
from tests.support.haproxy import daemon_with_haproxy

LOSSES, GOAL, HOSTS = 5, 5.0, 3
ADDRESS, PATH, NAME = "192.0.2.250", "/shoal/ingress/addresses", "shop.example.org"
_ASK = f"curl -fs -m 0.25 -o /dev/null -H 'Host: {NAME}' http://{ADDRESS}/"
_UNTIL_SERVED = ("sh", "-c", f"until {_ASK} && {_ASK} && {_ASK}; do sleep 0.02; done")


def lose(place: Playground, service: str, *, leads: bool) -> float:
    """Return the seconds until three requests in a row are answered; then the host is back."""
    engine = place.engine("host1")
    victim = next(host.name for host in place.hosts() if (host.name == leader(engine)) == leads)
    engine.post(PATH, {"Address": ADDRESS, "Constraints": [f"node.hostname=={victim}"]})
    until(f"{victim} holds the address", lambda: engine.get(PATH)[0]["Holder"] == victim)
    engine.post(PATH, {"Address": ADDRESS})
    until("the others stand by", lambda: len(engine.get(PATH)[0]["Standbys"]) == HOSTS - 1)
    wait_running(engine, service, HOSTS)
    place.run(CLIENT, _UNTIL_SERVED)
    begun = time.monotonic()
    place.kill(victim)
    place.run(CLIENT, _UNTIL_SERVED)
    took = time.monotonic() - begun
    place.start(victim)
    wait_healthy(place, HOSTS, HOSTS)
    return took


@contextmanager
def shop(options: Options) -> Iterator[tuple[Playground, str]]:
    """Yield a cluster whose hosts take HTTP requests, and the id of a service with a task on each."""
    spec = sleepers("shop", HOSTS) | {"Mode": {"Global": {}}}
    spec["Labels"] = {"shoal.http.host": NAME, "shoal.http.port": "80"}
    serve = "mkdir /www; echo shop > /www/index.html; exec httpd -f -h /www"
    spec["TaskTemplate"]["ContainerSpec"]["Command"] = ["sh", "-c", serve]
    with daemon_with_haproxy() as command:
        daemon = Daemon(SHOAL.name, (*command, "--http-port=80"), SHOAL.process)
        with playground(daemon, HOSTS, HOSTS, options.image) as place:
            yield place, create(place.engine("host1"), spec)


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "Power loss of a floating address's holder",
        f"clients are served again within {GOAL:.0f} s",
        ("the holder", "losses", "p50", "max"),
    )
    with shop(options) as (place, service):
        for name, leads in (("a follower", False), ("the leader", True)):
            times = [lose(place, service, leads=leads) for _ in range(options.rounds(LOSSES))]
            bar.rows.append((name, str(len(times)), *(f"{percentile(times, at):.2f} s" for at in (0.5, 1.0))))
            bar.check(max(times) <= GOAL, f"{name}: {listed(times)} s")
    bar.notes.append(
        f"{HOSTS} managers that take HTTP requests, with a task on each; the client is behind a router. "
        "Timed from before the kill until three requests in a row are answered."
    )
    return bar
