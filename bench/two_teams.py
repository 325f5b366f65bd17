"""How long a team's new task takes to run, alone and beside another team's 100,000 that no node takes."""

import statistics
import time

from bench.cluster import SHOAL, Json, Options, create, playground, remove, running, sleepers
from bench.report import Bar, seconds
from cluster.values.stack_label import STACK
from shoal.client.engine.requests import Engine

REPLICAS = 100_000
ROUNDS = 15
GOAL = 2.0
POLL_SECONDS = 0.01
LIMIT_SECONDS = 120.0


def _published(stack: str, replicas: int, *constraints: str) -> Json:
    """Return the spec of a stack's service whose tasks need addresses of the ingress network."""
    spec = sleepers(f"{stack}_web", replicas, constraints=constraints)
    return {**spec, "Labels": {STACK: stack}, "EndpointSpec": {"Ports": [{"TargetPort": 80}]}}


def _start(engine: Engine) -> float:
    """Return the seconds until a new task of team b runs, and remove it. Raises TimeoutError."""
    begun = time.perf_counter()
    service = create(engine, _published("b", 1))
    while not running(engine, service):
        if time.perf_counter() - begun > LIMIT_SECONDS:
            raise TimeoutError(f"team b's task does not run within {LIMIT_SECONDS:.0f} s")
        time.sleep(POLL_SECONDS)  # short beside a start, and the manager is not kept busy
    took = time.perf_counter() - begun
    remove(engine, service)
    return took


def run(options: Options) -> Bar:
    """Measure."""
    bar = Bar(
        "Two teams on one cluster",
        f"beside another team's {REPLICAS:,} replicas that no node takes, a new task runs within "
        f"{GOAL:g} times its usual time",
        ("team a's service", "s until team b's task runs: median (least-greatest)"),
    )
    usual: list[float] = []
    made: list[float] = []
    retried: list[float] = []
    with playground(SHOAL, 1, 1, options.image) as place:
        engine = place.engine("host1")
        for name, stack in (("ann", "a"), ("bob", "b")):
            engine.post("/shoal/users/create", {"Name": name, "Role": "deployer", "Stacks": [stack]})
        _start(engine)  # the first loads programs and sets up the ingress network
        for number in range(options.rounds(ROUNDS)):
            usual.append(_start(engine))
            crowd = create(engine, _published("a", REPLICAS, "node.labels.disk==ssd"))
            made.append(_start(engine))
            (node,) = engine.get("/nodes")
            spec = {**node["Spec"], "Labels": {"round": str(number)}}
            engine.post(f"/nodes/{node['ID']}/update", spec, version=node["Version"]["Index"])
            retried.append(_start(engine))
            remove(engine, crowd)
    bar.rows.append(("does not exist", seconds(usual)))
    for when, times in (("was just created", made), ("is tried again, as a node has changed", retried)):
        bar.rows.append((when, seconds(times)))
        ratio = statistics.median(times) / statistics.median(usual)
        bar.check(ratio <= GOAL, f"team a's service {when}: {ratio:.2f} times the usual time")
    return bar
