"""Hooks in a container: all in turn, the first failure ends them, and a stop waits no longer than it may."""

import asyncio
from collections.abc import Sequence

import pytest

from cluster.extensions.hooks import Hook
from cluster.seams import MILLISECOND, SECOND
from tests.fakes.clock import ManualClock
from tests.fakes.runtime import FakeRuntime
from worker.agent.execution.hooks import HookFailed, after_start, before_stop, run_hooks
from worker.model.container import ContainerConfig, ExecResult

ID = "c" * 64


class Container:
    """A running container that remembers what ran in it."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self.runtime = FakeRuntime(self.clock)
        self.ran: list[str] = []
        self.runtime.exec_script = self._exec

    def _exec(self, id: str, argv: Sequence[str]) -> ExecResult:
        self.ran.append(argv[0])
        return ExecResult(exit_code=3 if argv[0] == "bad" else 0, output=b"no\nroom\n")

    async def start(self) -> None:
        await self.runtime.create(ContainerConfig(id=ID, args=("sleep", "1000"), layers=()))
        await self.runtime.start_container(ID)


def test_the_first_that_fails_ends_them() -> None:
    async def story() -> None:
        container = Container()
        await container.start()
        await run_hooks(container.runtime, ID, (Hook(("a",)), Hook(("b",))))
        with pytest.raises(HookFailed, match=r"^a hook ended with exit code 3$") as caught:
            await run_hooks(container.runtime, ID, (Hook(("bad", "x")), Hook(("c",))))
        assert caught.value.quote == '`bad x` wrote "no room"'
        assert container.ran == ["a", "b", "bad"]

    asyncio.run(story())


@pytest.mark.parametrize("ends", [True, False])
async def test_a_hook_that_its_containers_end_breaks_off_is_no_failure(ends: bool) -> None:
    container = Container()
    await container.start()
    work = asyncio.ensure_future(after_start(container.runtime, ID, (Hook(("bad",)),), container.clock))
    await container.clock.advance(100 * MILLISECOND)
    if ends:  # that is heard of a little later than the hook's end
        container.runtime.end(ID, 0)
    await container.clock.advance(SECOND)
    assert isinstance(work.exception(), type(None) if ends else HookFailed)
    await container.runtime.close()


def test_a_stop_waits_for_its_hooks_within_the_grace_period() -> None:
    async def story() -> None:
        container = Container()
        await container.start()

        async def left(*hooks: Hook) -> int:
            work = asyncio.ensure_future(
                before_stop(container.runtime, ID, hooks, 10 * SECOND, container.clock)
            )
            for _ in range(12):
                await container.clock.advance(SECOND)
            return await work

        assert await left() == 10 * SECOND
        assert await left(Hook(("bad",)), Hook(("a",))) == 10 * SECOND
        assert await left(Hook(("sleep", "4"))) == 6 * SECOND
        assert await left(Hook(("sleep", "4")), Hook(("sleep", "40")), Hook(("a",))) == 0
        assert container.ran == ["bad"]

    asyncio.run(story())
