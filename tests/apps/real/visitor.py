"""A client that opens a connection for each request, waits 30 s, and never tries again.

It needs only the standard library, so it also runs in a container. `visitor.py ADDRESS HOST RATE` asks for
the front page until its input ends, and prints each answer as JSON.
"""

import itertools
import json
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

PATIENCE_SECONDS = 30.0


class Request(NamedTuple):
    method: str = "GET"
    path: str = "/"
    body: str | None = None
    headers: Mapping[str, str] = {}


class Answer(NamedTuple):
    """How a request ended. Without an answer, the status is 0 and the text is the error."""

    status: int
    headers: str
    text: str
    sent: float
    """By `time.time`, to find it in logs."""
    seconds: float


def ask(address: str, host: str, request: Request) -> Answer:
    """Send a request for a host name to `ADDRESS[:PORT]`."""
    sent, begun = time.time(), time.monotonic()
    try:
        with closing(HTTPConnection(address, timeout=PATIENCE_SECONDS)) as connection:
            connection.request(request.method, request.path, request.body, {"Host": host, **request.headers})
            with connection.getresponse() as response:
                status, headers = response.status, str(response.headers)
                text = response.read().decode(errors="replace")
        if time.monotonic() - begun > PATIENCE_SECONDS:  # the socket's timeout is for each step
            raise TimeoutError("the answer came too late")
    except (OSError, HTTPException) as error:
        status, headers, text = 0, "", repr(error)
    return Answer(status, headers, text, sent, time.monotonic() - begun)


@contextmanager
def arriving(rate: float, visit: Callable[[int], object]) -> Iterator[None]:
    """Begin so many numbered visits a second, however many still wait. The block's end waits for them all."""
    ended = threading.Event()

    def arrive() -> None:
        visits = []
        for number in itertools.count():
            visits.append(pool.submit(visit, number))
            if ended.wait(1 / rate):
                break
        for each in visits:
            each.result()

    with ThreadPoolExecutor(max_workers=int(2 * rate * PATIENCE_SECONDS)) as pool:
        arrivals = pool.submit(arrive)
        try:
            yield
        finally:
            ended.set()
            arrivals.result()


def main(address: str, host: str, rate: str) -> None:
    answers: list[Answer] = []
    with arriving(float(rate), lambda _: answers.append(ask(address, host, Request()))):
        print("begun", flush=True)
        sys.stdin.read()
    print(json.dumps(answers))


if __name__ == "__main__":
    main(*sys.argv[1:])
