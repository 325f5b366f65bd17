"""Streams the logs of services, tasks and containers."""

import os
import sys
import time
from collections import deque
from collections.abc import Generator, Iterable, Mapping
from contextlib import closing, suppress
from functools import cache, partial
from itertools import chain, groupby
from operator import itemgetter
from typing import Any

import msgspec

from cluster.errors import InvalidArgument, NotFound, ShoalError
from cluster.protocol.log_search import FoundLine
from cluster.seams import SECOND
from cluster.values.quantities import whole
from cluster.values.timestamps import log_time, parse_spoken
from shoal.cli.forms import flag, one, options, value
from shoal.cli.output import eprint, print_warnings
from shoal.cli.session import Session
from shoal.cli.text import plain
from shoal.client.engine.errors import EngineError, OlderEngine
from shoal.client.engine.requests import Json, json_batches, log_frames
from shoal.client.streams import TASK_LABEL, log_source, split_details
from shoal.commands.listing.tasks import task_name
from shoal.commands.service_names import meant_by, resolved, warn_of_other

_OWN = ("com.docker.swarm.node.id", "com.docker.swarm.service.id", TASK_LABEL)
_PLAIN = dict.fromkeys(("details", "no_resolve", "no_task_ids", "no_trunc", "raw", "grep", "until"))
"""These options of services' logs are not given."""
_PART = 1 << 20
"""Docker's route has a longer line in parts of at least this size."""


def moment(text: str) -> str:
    """Convert a user's time into the API's form: Unix seconds with a fraction."""
    seconds, rest = divmod(parse_spoken(text, time.time_ns()), SECOND)
    return f"{seconds}.{rest:09}"


log_options = options(
    flag("-f --follow", "Wait for new lines, and show them"),
    one("-n --tail", "Show only the last N lines", default="all", show_default=True),
    flag("-t --timestamps", "Show when each line was written"),
    one(
        "--since",
        "Only lines since this time (2026-01-02T15:04), Unix time, or age (10m)",
        value("time", moment),
    ),
)
"""Every command that shows logs has these."""
until_option = one("--until", "Only lines up to this time or age", value("time", moment))

service_log_options = options(
    log_options,
    flag("--details", "Show the attributes of each line"),
    flag("--no-resolve", "Show ids of services and nodes, not names"),
    flag("--no-task-ids", "Don't show the tasks' ids"),
    flag("--no-trunc", "Show the tasks' ids in full"),
    flag("--raw", "Show only what the containers wrote"),
    until_option,
    one("--grep", "Only lines with this text, in any case", metavar="TEXT"),
)


def tail_count(text: str) -> int | None:
    """Return the number of `--tail`; None for all. Raises InvalidArgument."""
    tail = whole(text)
    if tail is None and text != "all":
        raise InvalidArgument(f'--tail must be a number or "all": {text!r}')
    return tail


def _query(options: Mapping[str, Any]) -> dict[str, object]:
    wanted = {name: options[name] for name in ("follow", "timestamps", "tail", "since")}
    return {"stdout": True, "stderr": True} | wanted


def _write(stream: int, data: bytes) -> None:
    out = sys.stderr.buffer if stream == 2 else sys.stdout.buffer
    try:
        out.write(data)
        out.flush()
    except BrokenPipeError:  # the reader, such as `head`, has seen enough; click would exit with 1
        os.dup2(os.open(os.devnull, os.O_WRONLY), out.fileno())
        sys.exit(0)


class LinePrinter:
    """This printer keeps lines apart that lack their newline, and joins the parts of a long one."""

    def __init__(self, raw: bool) -> None:
        self._raw = raw
        self._open: tuple[int, str, bool] | None = None  # stream, task, and whether more can follow
        self._held: list[tuple[int, bytes]] = []

    def write(self, stream: int, task: str, head: bytes, text: bytes) -> None:
        """Take a line or a part of one for the next `flush`; `head` stands before a line."""
        if self._open == (stream, task, True):
            head = b""
        elif self._open is not None:
            self._held.append((self._open[0], b"\n"))
        self._held.append((stream, head + text))
        self._open = None if text.endswith(b"\n") else (stream, task, len(text) >= _PART)

    def flush(self) -> None:
        """Print what was taken, with one write for each run of lines of the same stream."""
        held, self._held = self._held, []
        for stream, run in groupby(held, itemgetter(0)):
            _write(stream, b"".join(map(itemgetter(1), run)))

    def close(self) -> None:
        """End the last line, unless the output is to be only what the containers wrote."""
        self.flush()
        if self._open is not None and not self._raw:
            _write(self._open[0], b"\n")


class _Names:
    """How a line's task is called before it: `web.1.0123456789ab@host1`."""

    def __init__(self, session: Session, options: Mapping[str, Any], tasks: Iterable[Json]) -> None:
        self._session = session
        self._options = options
        self._tasks = {task["ID"]: task for task in tasks}
        self._known: dict[str, str] = {}

    def of(self, task_id: str) -> str:
        """The name, as wide as those of its service's other tasks."""
        if task_id not in self._known:
            self._known[task_id] = self._name(task_id)
        return self._known[task_id]

    def _name(self, task_id: str) -> str:
        engine, options = self._session.engine, self._options
        if task_id not in self._tasks:
            try:
                self._tasks[task_id] = engine.get(f"/tasks/{task_id}")
            except EngineError:
                return task_id
        task = self._tasks[task_id]
        service = {}
        if not options["no_resolve"]:
            service = {task["ServiceID"]: self._session.service(task["ServiceID"])}
        name, node = task_name(task, service), task.get("NodeID", "")
        if not options["no_task_ids"]:
            name += f".{task_id if options['no_trunc'] else task_id[:12]}"
        slots = [len(str(each.get("Slot") or 0)) for each in self._tasks.values()]
        padding = " " * (max(slots) - len(str(task.get("Slot") or 0)))
        return f"{name}@{node if options['no_resolve'] else self._session.node_name(node)}{padding}"


def stream_service_logs(
    session: Session, name: str, options: Mapping[str, Any], *, as_one_log: bool = False
) -> None:
    """Print the lines of all tasks of a service, or of one task, each with its task and node. A stream of
    terminals' output has no lines, and is printed as it is.

    `--tail` counts for each task, ended ones too, as with docker. With `as_one_log` it counts for the whole
    service, or with `--follow` for each task that has not been replaced.
    """
    searches = options["grep"] is not None or options["until"] is not None
    others = [flag for flag in ("follow", "details", "no_resolve") if options[flag]]
    if searches and others:
        raise InvalidArgument(f"--grep and --until don't work with --{others[0].replace('_', '-')}")
    live = resolved(
        session,
        name,
        partial(_source, session, options, kept_too=not others),
        lambda live: live[1]["Spec"].get("Name", name) if live else name,
    )
    if live is None:
        return
    path, source, terminal = live
    is_task = path.startswith("/tasks/")
    if not is_task and (searches or (not others and (as_one_log or options["tail"] == "all"))):
        try:
            _search(session, source["Spec"]["Name"], options)
            return
        except EngineError as error:  # dockerd has only its own route
            if error.status != 404 or searches:
                raise
    elif searches:
        raise InvalidArgument(f"{name} is a task: --grep and --until need a service")
    query = _query(options) | {"details": options["details"] or not (terminal or options["raw"])}
    with session.engine.stream("GET", f"{path}/logs", query=query) as response:
        if terminal:
            while data := response.read1(65536):
                _write(1, data)
            return
        tasks = [source] if is_task else session.engine.get("/tasks", filters={"service": [source["ID"]]})
        names = _Names(session, options, tasks)
        skipped = _replaced(tasks) if as_one_log and options["tail"] != "all" else set()
        with closing(LinePrinter(options["raw"])) as lines:
            for stream, line in log_frames(response):
                parts = ("", b"", line) if options["raw"] else _parts(line, names, options["details"])
                if parts[0] not in skipped:
                    lines.write(stream, *parts)
                    lines.flush()


def _replaced(tasks: list[Json]) -> set[str]:
    """Return the ids of the ended tasks, if another one runs."""
    states = {task["ID"]: task["Status"]["State"] for task in tasks}
    ended = {id for id, state in states.items() if state in ("complete", "shutdown", "failed")}
    return ended if "running" in states.values() else set()


def _source(
    session: Session, options: Mapping[str, Any], name: str, *, kept_too: bool
) -> tuple[str, Json, bool] | None:
    """Return what `log_source` does; or print the kept logs of a removed service, and return None."""
    try:
        return log_source(session.engine, name)
    except NotFound as error:
        narrowed = any(options[key] is not None for key in ("grep", "since", "until"))
        with suppress(OlderEngine):
            if kept_too and (_search(session, name, options) or (narrowed and has_kept_logs(session, name))):
                return None
        raise NotFound(f"no service or task {name}: `shoal service ls` shows the services") from error


class LogSearch:
    """A search reads the lines of a service's present and removed tasks, in order of time."""

    def __init__(self, session: Session, service: str, query: Mapping[str, object]) -> None:
        self._engine, self._query = session.engine, {"service": service, **query}
        self.notes: list[FoundLine] = []
        """These warnings and errors say what is left out."""
        self.has_logs = False
        """There was a line, or a log that the user may not read."""

    def batches(self) -> Generator[list[FoundLine], None, None]:
        """Yield the lines that arrive together. Raises EngineError."""
        with self._engine.stream("GET", "/shoal/logs", query=self._query) as response:
            for batch in json_batches(response, msgspec.json.Decoder(FoundLine).decode_lines):
                self.notes += (line for line in batch if not line.task)
                self.has_logs |= any(line.task or line.withheld for line in batch)
                yield [line for line in batch if line.task]


def has_kept_logs(session: Session, service: str) -> bool:
    """Return whether a node has a log of this service, which may have been removed."""
    search = LogSearch(session, service, {"tail": 1})
    with closing(search.batches()) as batches:
        return any(search.has_logs for _ in batches)


def _search(session: Session, service: str, options: Mapping[str, Any]) -> bool:
    """Print the lines of a service's present and removed tasks by time. Return whether there were any, or
    logs that the user may not read."""
    tail = tail_count(options["tail"])
    query = {"text": options["grep"], "since": options["since"], "until": options["until"]}
    if tail and options["grep"] is None and options["until"] is None:
        query["tail"] = tail  # nodes need not send more of any task
    search = LogSearch(session, service, query)

    @cache
    def head(task: str, node: str) -> bytes:
        name, _, id = task.rpartition(".")
        name += "" if options["no_task_ids"] else f".{id if options['no_trunc'] else id[:12]}"
        return b"" if options["raw"] else plain(f"{name}@{node}    | ").encode()

    with closing(search.batches()) as batches, closing(LinePrinter(options["raw"])) as printer:
        for batch in batches if tail is None else [deque(chain.from_iterable(batches), tail)]:
            for line in batch:
                stamp = f"{log_time(line.time)} ".encode() if options["timestamps"] else b""
                printer.write(line.stream, line.task, stamp + head(line.task, line.node), line.data)
            printer.flush()
    for note in search.notes:
        if note.warning:
            print_warnings(note.warning)
        elif note.error:
            raise EngineError(500, note.error)
    return search.has_logs


def _parts(line: bytes, names: _Names, details: bool) -> tuple[str, bytes, bytes]:
    """Return a line's task, what is to stand before it, and its text."""
    given, moment, text = split_details(line)
    head = f"{names.of(given.get(TASK_LABEL, ''))}    | "
    if details:
        head += ",".join(f"{key}={given[key]}" for key in sorted(given) if key not in _OWN) + " "
    return given.get(TASK_LABEL, ""), moment + plain(head).encode(), text


def _is_service(session: Session, name: str) -> bool:
    try:
        return bool(session.service(name)["Spec"]["Name"] == name)
    except ShoalError:  # as at a worker
        return False


def stream_container_logs(session: Session, container: str, options: Mapping[str, Any]) -> None:
    """Print the lines of one container, or else of the service of that name. A container with a terminal has
    a single raw stream."""
    try:
        inspected = session.engine.get(f"/containers/{container}/json")
    except NotFound:
        if not (service := container if _is_service(session, container) else meant_by(session, container)):
            raise
        eprint(f"{container} is a service: showing `shoal service logs {service}`")
        stream_service_logs(session, service, {**_PLAIN, **options}, as_one_log=True)
        return
    warn_of_other(session, container, inspected.get("Name", container).removeprefix("/"))
    with session.engine.stream(
        "GET", f"/containers/{inspected['Id']}/logs", query=_query(options)
    ) as response:
        if inspected["Config"].get("Tty"):
            while data := response.read1(65536):
                _write(1, data)
        else:
            for stream, line in log_frames(response):
                _write(stream, line)
