"""What daily commands cost a node with ten and a hundred times as many containers, or as long logs."""

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from bench.cluster import IMAGE, SHOAL, Options, host_processes, playground, until
from bench.many_sessions import spent
from bench.report import Bar
from shoal.client.engine.requests import Engine

CONTAINERS = (10, 100, 1000)
MEGABYTES = (1, 10, 100)
REPEATED = 40
LISTS = 10
MORE = 1.5
"""A command about one container may cost so many times as much among a thousand; a list, per container."""
OTHER = "other"
LINE = "a line of a log, as programs write them all day long, and nobody ever reads most of them"


class Node:
    """A host's engine, and what it computes."""

    def __init__(self, engine: Engine, pids: list[int]) -> None:
        self._engine = engine
        self._pids = pids
        self._made = 0
        engine.post("/networks/create", {"Name": OTHER})

    def create(self, *command: str) -> str:
        """A new container; its id. They share two networks, as a bridge takes a thousand at most."""
        self._made += 1
        host = {"NetworkMode": ("bridge", OTHER)[self._made % 2]}
        body = {"Image": IMAGE, "Cmd": command, "StopSignal": "KILL", "HostConfig": host}
        return str(self._engine.post("/containers/create", body, name=f"c{self._made}")["Id"])

    def start(self, id: str) -> None:
        """Start it."""
        self._engine.post(f"/containers/{id}/start")

    def fill(self, count: int) -> None:
        """Have so many containers run."""

        def one(_: int) -> None:
            self.start(self.create("sleep", "1000000"))

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(one, range(count - len(self._engine.get("/containers/json")))))

    def cost(self, commands: Sequence[Callable[[], object]]) -> float:
        """What each of these takes, in ms of computing."""
        before = spent(self._pids)
        for command in commands:
            command()
        return 1000 * (spent(self._pids) - before) / len(commands)

    def look(self) -> dict[str, float]:
        """What each command costs now."""
        engine, ids, found = self._engine, list[str](), {}
        found["create"] = self.cost([lambda: ids.append(self.create("sleep", "1000000"))] * REPEATED)
        for name, act in {
            "start": self.start,
            "inspect": lambda id: engine.get(f"/containers/{id}/json"),
            "logs": self.tail,
            "stop": lambda id: engine.post(f"/containers/{id}/stop"),
            "rm": lambda id: engine.delete(f"/containers/{id}"),
        }.items():
            found[name] = self.cost([lambda act=act, id=id: act(id) for id in ids])  # type: ignore[misc]
        found["ps"] = self.cost([lambda: engine.get("/containers/json")] * LISTS)
        found["system df"] = self.cost([lambda: engine.get("/system/df")] * LISTS)
        return found

    def tail(self, id: str) -> None:
        """The last lines of its log."""
        with self._engine.stream("GET", f"/containers/{id}/logs", query={"tail": 10, "stdout": 1}) as answer:
            answer.read()

    def logged(self, megabytes: int) -> float:
        """What these cost when the log is so long, in ms."""
        count = (megabytes << 20) // (len(LINE) + 1)
        id = self.create("sh", "-c", f"yes '{LINE}' | head -n {count}")
        self.start(id)
        until("all is written", lambda: not self._engine.get(f"/containers/{id}/json")["State"]["Running"])
        time.sleep(1)  # what the engine does after a container's end is not to be counted
        return self.cost([lambda: self.tail(id)] * REPEATED)


def run(options: Options) -> Bar:
    """Measure."""
    sizes = (5, 10, 20) if options.quick else CONTAINERS
    bar = Bar(
        f"Daily commands among {', '.join(f'{size:,}' for size in sizes)} containers",
        f"one about a single container costs at most {MORE} times as much; a list, per container",
        ("ms of computing", *(f"{size:,}" for size in sizes)),
    )
    with playground(SHOAL, 1, 1, options.image) as place:
        found = host_processes(place, "host1").items()
        node = Node(place.engine("host1"), [pid for pid, command in found if "shoald" in command])
        looks = []
        for size in sizes:
            node.fill(size)
            looks.append(node.look())
        lengths = {megabytes: node.logged(megabytes) for megabytes in MEGABYTES}
    for name, least in looks[0].items():
        costs = [look[name] for look in looks]
        bar.rows.append((name, *(f"{cost:.1f}" for cost in costs)))
        per = sizes[-1] / sizes[1] if name in ("ps", "system df") else 1
        base = costs[1] if per > 1 else least
        bar.check(costs[-1] <= MORE * per * base, f"{name}: {costs[-1] / base:.1f} times")
    words = ", ".join(f"{cost:.1f} ms of {megabytes} MB" for megabytes, cost in lengths.items())
    bar.check(lengths[MEGABYTES[-1]] <= MORE * lengths[MEGABYTES[0]], f"the last lines of a log: {words}")
    return bar
