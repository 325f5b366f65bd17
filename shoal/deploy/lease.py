"""A deployment holds its stack's lease at the managers, so that no second one runs beside it."""

import getpass
import secrets
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TypedDict

from cluster.api.stack_lease import DURATION_SECONDS, HEADER
from cluster.errors import Conflict, ShoalError, Unavailable
from shoal.client.engine.requests import Engine

RENEW_SECONDS = 1.0
_TRUSTED_SECONDS = 5.0
"""A lease that was renewed longer ago is asked for again before the deployment goes on."""
_POLL_SECONDS = 0.25
_TIMEOUT_SECONDS = 20.0
"""This is longer than a lease outlives its holder."""


class _State(TypedDict, total=False):
    Granted: bool
    Held: bool
    Overtaken: bool
    Holder: str
    User: str
    Revision: str
    Age: float
    Idle: float


class Lease:
    """This is one command's lease of a stack."""

    def __init__(
        self,
        engine: Engine,
        stack: str,
        tell: Callable[[str], None],
        clock: Callable[[], float] = time.time,  # unlike the monotonic one, it runs while a laptop sleeps
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._engine, self._stack, self._tell = engine, stack, tell
        self._clock, self._sleep = clock, sleep
        self._path = f"/shoal/stacks/{stack}/lease"
        self._body = {"ID": secrets.token_hex(16), "Holder": _whoami()[:200]}
        self._renewed = 0.0
        self._revision = ""
        """The stack had this revision at the last renewal."""
        self._wrote = False
        self._lost_to = ""

    def take(self) -> None:
        """Take the lease, or wait for an unresponsive holder's to expire. Raises Conflict if it is in use."""
        deadline, first, told = self._clock() + _TIMEOUT_SECONDS, None, False
        while not (state := self._ask(renewal=False))["Granted"]:
            if state["Held"]:
                renewed = state["Age"] - state["Idle"]
                first = renewed if first is None else first
                if abs(renewed - first) > 0.01:
                    raise Conflict(
                        f"stack {self._stack} is being deployed by {_holder(state)}, who began "
                        f"{state['Age']:.0f} s ago. Nothing was changed: try again when that deployment has "
                        "finished"
                    )
                if state["Idle"] > 2 * RENEW_SECONDS and not told:
                    self._tell(
                        f"the deployment by {_holder(state)} is not responding: waiting for its lock on the "
                        "stack to expire"
                    )
                    told = True
            if self._clock() > deadline:
                raise Unavailable(
                    f"timed out waiting for the managers to lock stack {self._stack} for this deployment. "
                    "Try again"
                )
            self._sleep(_POLL_SECONDS)

    @contextmanager
    def kept(self) -> Iterator[None]:
        """Renew the lease, which is taken, in the background, and give it back at the end."""
        ended = threading.Event()

        def renew() -> None:
            while not ended.wait(RENEW_SECONDS) and not self._lost_to:
                with suppress(ShoalError):  # `check` reports it if it lasts
                    self._renew()

        def release() -> None:
            renewing.join()
            with suppress(ShoalError):  # it ends by itself, too
                self._engine.delete(self._path, id=self._body["ID"])

        renewing = threading.Thread(target=renew, daemon=True)
        renewing.start()
        try:
            yield
        finally:
            ended.set()
            releasing = threading.Thread(target=release, daemon=True)  # a silent manager holds up no Ctrl-C
            releasing.start()
            releasing.join(_TRUSTED_SECONDS)

    @contextmanager
    def fencing(self) -> Iterator[None]:
        """Have the managers refuse the engine's writes unless the lease is in force."""

        def on_write(path: str) -> dict[str, str]:
            if path != self._path:
                self._wrote = True
            return {HEADER: f"{self._stack}/{self._body['ID']}"}

        self._engine.on_write = on_write
        try:
            yield
        finally:
            self._engine.on_write = None

    def check(self) -> None:
        """Raise Conflict if the lease has ended, and somebody else has deployed since."""
        if not self._lost_to and (self._wrote or self._clock() - self._renewed > _TRUSTED_SECONDS):
            self._renew()  # after a write, too: its revision is not somebody else's
            self._wrote = False
        if self._lost_to:
            raise Conflict(
                f"while this command was disconnected, {self._lost_to} deployed or changed stack "
                f"{self._stack}. This deployment stops here to avoid overwriting those changes"
            )

    def _renew(self) -> None:
        state = self._ask(renewal=True)
        if state.get("Overtaken"):
            self._lost_to = "somebody else"
        elif state["Held"] and not state["Granted"]:
            self._lost_to = _holder(state)

    def _ask(self, *, renewal: bool) -> _State:
        asked = self._clock()
        revision = self._revision if asked - self._renewed >= DURATION_SECONDS else ""
        body = {**self._body, "Renewal": renewal, "Revision": revision}
        state: _State = self._engine.post(self._path, body, posts=True)
        if state["Granted"] and (asked >= self._renewed or self._clock() < self._renewed):
            self._renewed, self._revision = asked, state.get("Revision", "")
        return state


def _holder(state: _State) -> str:
    return f"{state['Holder']} (user {state['User']})" if state["User"] else state["Holder"]


def _whoami() -> str:
    try:
        return f"{getpass.getuser()}@{socket.gethostname()}"
    except (OSError, KeyError):  # a container's user may have no name
        return socket.gethostname()
