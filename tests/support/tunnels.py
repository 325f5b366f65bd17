"""Run `shoal exec`, `cp` and `forward` against any host of a playground."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.support.cluster import Cluster

ECHO = ("--", "nc", "-ll", "-p", "7", "-e", "sh", "-c", "cat; hostname")
"""A server that sends back all input, and after its end the task's host name."""


@contextmanager
def begun(
    cluster: Cluster, *words: str, host: str = "host2", token: str = "", **streams: Any
) -> Iterator["subprocess.Popen[bytes]"]:
    """Begin the shoal command, with pipes unless `streams` say otherwise; kill it at the end."""
    command = [sys.executable, "-m", "shoal", "-H", cluster.playground.host(host).docker_host]
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE) | streams
    environment = {**os.environ, "DOCKER_CONFIG": "/nonexistent", "SHOAL_TOKEN": token}
    with subprocess.Popen([*command, *words], env=environment, **streams) as process:
        try:
            yield process
        finally:
            process.kill()


def ran(cluster: Cluster, *words: str, data: bytes = b"", **options: Any) -> tuple[int, bytes, str]:
    """Run the shoal command; return its exit code, output and error output."""
    with begun(cluster, *words, **options) as process:
        output, errors = process.communicate(data, timeout=60)
        return process.returncode, output, errors.decode()


def line(process: "subprocess.Popen[bytes]") -> str:
    assert process.stdout is not None
    return process.stdout.readline().decode().strip()


def ending(process: "subprocess.Popen[bytes]") -> tuple[int, str]:
    """Wait for a command whose input stays open; return its exit code and error output."""
    assert process.stderr is not None
    return process.wait(60), process.stderr.read().decode()


def local_port(forward: "subprocess.Popen[bytes]") -> int:
    address, _, port = line(forward).partition(" ")[0].partition(":")
    assert address == "127.0.0.1"
    return int(port)


def exchange(port: int, data: bytes = b"") -> bytes:
    """Send data, close the sending half, and return the whole answer."""
    with socket.create_connection(("127.0.0.1", port), 40) as sock, sock.makefile("rb") as answer:
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        return answer.read()
