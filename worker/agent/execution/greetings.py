"""Asks a task's database server whether it has finished starting.

PostgreSQL and Redis accept connections while they read their data, and turn each client away. These functions
block, so they run in a thread, which is in the task's network namespace.
"""

import posixpath
import socket
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cluster.databases.recognition import engine_at_port
from cluster.databases.redis_access import LOGGED_IN, NEEDS_LOGIN, login_command, logins
from cluster.databases.table import Engine
from cluster.extensions.secret_env import stored_variables
from cluster.objects import Task
from worker.agent.execution.servers import socket_holders
from worker.runtime import rootfs
from worker.volumes.databases import engine_of_process

_ANSWER_SECONDS = 0.5
_MAX_ANSWER = 4096


class Container(NamedTuple):
    """A task's container has the first process `pid`, or 0 if that is not known."""

    task: Task
    pid: int
    args: Sequence[str]
    env: Sequence[str]


def database_ports(container: Container, ports: Mapping[int, int]) -> set[int]:
    """Return those of the `ports`, given by their sockets' inodes, whose server can be asked."""
    holders = socket_holders(container.pid, ports).items()
    engines = {ports[inode]: _engine(container, ports[inode], pid) for inode, pid in holders}
    return {port for port, engine in engines.items() if engine and engine.greeting}


def turns_clients_away(container: Container, address: tuple[str, int], inodes: Collection[int]) -> bool:
    """Connect to the listener that has these inodes, and return whether it says that it is still starting.

    A program without a greeting is sent nothing. Only the container's own program is sent a password.
    """
    holder = 0
    with suppress(OSError):  # the port's number may still tell the engine
        holder = min(socket_holders(container.pid, inodes).values(), default=0)
    engine = _engine(container, address[1], holder)
    with suppress(OSError), socket.create_connection(address, _ANSWER_SECONDS) as connection:
        if engine is None or (greeting := engine.greeting) is None:
            return False
        answer = _ask(connection, greeting.question)
        if answer.startswith(NEEDS_LOGIN) and holder:
            # One at a time: Redis 8.8 leaves some answers to pipelined logins out.
            replies = (_ask(connection, login_command(*each)) for each in _logins(container))
            if any(reply.startswith(LOGGED_IN) for reply in replies):
                answer = _ask(connection, greeting.question)
        return greeting.while_starting in answer
    return False


def _ask(connection: socket.socket, question: bytes) -> bytes:
    connection.sendall(question)
    return connection.recv(_MAX_ANSWER)


def _engine(container: Container, port: int, holder: int) -> Engine | None:
    of_process = None
    with suppress(OSError):  # the process has ended
        of_process = engine_of_process(holder) if holder else None
    return engine_at_port(container.task.service_labels, port, of_process)


def _logins(container: Container) -> list[tuple[str, str]]:
    """Look the logins up in the container's own files and variables. Raises OSError."""
    task, variables = container.task, dict(each.partition("=")[::2] for each in container.env)
    with rootfs.opened(Path(f"/proc/{container.pid}/root")) as root:
        # The values of these variables are not in the container's record, but the secrets' files have them.
        for name, secret in stored_variables(task.service_labels, task.spec.container_spec).items():
            if secret.file is not None:
                variables[name] = root.read_text(posixpath.join("/run/secrets", secret.file.name)).rstrip(
                    "\r\n"
                )
        return logins(container.args, variables, root.read_text)
