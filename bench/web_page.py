"""The web page with 200 nodes, 1,000 services and 5,000 tasks: its first view, and what an open page costs.

The cost is CPU time of the answer that the page asks for, made by a manager's own code from such a state.
Alone: python -m bench.web_page
"""

import asyncio
import http.server
import statistics
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

import shoal.page
from bench.cluster import Options
from bench.report import Bar
from cluster.objects import Node, NodeDescription, NodeStatus, Service, Task, TaskStatus
from cluster.protocol.messages import LogChunk, LogRequest
from cluster.protocol.usage import NodeUsage, TaskUsage
from cluster.spec import ContainerSpec, ReplicatedMode, ServiceMode, ServiceSpec, TaskSpec
from cluster.states import NodeState, TaskState
from manager.dispatcher.queries.observed import Observed
from manager.dispatcher.queries.usages import Usages
from manager.overview import Overviews
from manager.store import Transaction, View
from tests.support.browser import browser

NODES, SERVICES, REPLICAS = 200, 1000, 5
EVERY_SECONDS = 3.0
"""How often an open page asks (`SECONDS` in shoal/page/main.js)."""
SHARE, FIRST_VIEW = 0.02, 1.0
ROUNDS = 20


def state() -> View:
    """So many nodes, and services whose tasks run; one in a hundred lacks a task."""
    tx = Transaction(View.empty())
    for number in range(NODES):
        description = NodeDescription(hostname=f"node{number:03}")
        tx.create(Node(id=f"n{number}", description=description, status=NodeStatus(state=NodeState.READY)))
    for number in range(SERVICES):
        template = TaskSpec(container_spec=ContainerSpec(image="registry.example.com/team/web:1.27"))
        mode = ServiceMode(replicated=ReplicatedMode(replicas=REPLICAS))
        name = f"stack{number // 10}_web{number:04}"
        tx.create(Service(id=f"s{number}", spec=ServiceSpec(name=name, task_template=template, mode=mode)))
        for slot in range(REPLICAS):
            failed = number % 100 == 0 and slot == 0
            status = TaskStatus(state=TaskState.PENDING if failed else TaskState.RUNNING)
            node = "" if failed else f"n{(number * REPLICAS + slot) % NODES}"
            task = Task(id=f"t{number}-{slot}", service_id=f"s{number}", service_name=name, slot=slot + 1)
            changed = {
                "node_id": node,
                "spec": template,
                "status": status,
                "desired_state": TaskState.RUNNING,
            }
            tx.create(msgspec.structs.replace(task, **changed))
    return tx


class _Clock:
    def monotonic(self) -> int:
        return 0


def used(view: View) -> Observed:
    """What all nodes have counted twice."""
    clock: Any = _Clock()
    usages = Usages(clock)
    for second in (1, 2):
        for node in view.all(Node):
            tasks = {
                task.id: TaskUsage(cpu=second * 10**7, memory=50 << 20)
                for task in view.tasks_on_node(node.id)
            }
            usages.answered(node.id, NodeUsage(at=second * 10**9, cpu=second * 10**8, cpus=4, tasks=tasks))
    return Observed(used=usages.look({}))


async def _no_logs(_: LogRequest) -> AsyncIterator[LogChunk]:
    for chunk in ():
        yield chunk


async def answer(overviews: Overviews, view: View, found: Observed) -> bytes:
    """What the page gets."""
    return msgspec.json.encode(await overviews.make(view, view, found, "n0", 10**18, _no_logs))


async def cost(view: View, found: Observed) -> float:
    """CPU seconds of one answer while the state changes all the time."""
    overviews, taken = Overviews(), []
    for number in range(ROUNDS):
        begun = time.process_time()
        await answer(overviews, view.at(number), found)
        taken.append(time.process_time() - begun)
    return statistics.median(taken)


class _Page(http.server.SimpleHTTPRequestHandler):
    def __init__(self, answer: bytes, *given: Any) -> None:
        self._answer = answer
        super().__init__(*given, directory=str(Path(shoal.page.__path__[0])))

    def do_GET(self) -> None:
        if not self.path.startswith("/shoal/overview"):
            super().do_GET()
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(self._answer)))
        self.end_headers()
        self.wfile.write(self._answer)

    def log_message(self, format: str, *args: Any) -> None:
        return


@contextmanager
def served(answer: bytes) -> Iterator[str]:
    """The page, with that overview."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), partial(_Page, answer)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


_SHOWN = """
const done = arguments[0], look = () =>
  document.querySelectorAll("tbody tr").length > 100 ? done(performance.now() / 1000) : setTimeout(look, 5);
look();
"""


def first_view(answer: bytes) -> float:
    """Seconds from the request until the services are there, as the browser counts them."""
    with served(answer) as address, browser() as driver:
        found = []
        for _ in range(5):
            driver.get("about:blank")
            driver.get(address)
            found.append(float(driver.execute_async_script(_SHOWN)))
        return statistics.median(found)


def run(_: Options) -> Bar:
    """Bars: a first view within a second, and an open page under 2% of a core."""
    return _measured()


def _measured() -> Bar:
    view = state()
    found = used(view)
    share = asyncio.run(cost(view, found)) / EVERY_SECONDS
    shown = first_view(content := asyncio.run(answer(Overviews(), view, found)))
    bar = Bar("The web page", f"{NODES} nodes, {SERVICES * REPLICAS} tasks: shown in 1 s, 2% of a core", ())
    bar.check(
        share <= SHARE, f"an open page takes {share:.1%} of a core ({len(content) / 1000:.0f} kB each time)"
    )
    bar.check(shown <= FIRST_VIEW, f"first view after {shown:.2f} s")
    return bar


if __name__ == "__main__":
    print(_measured().markdown())
