"""Health checks consist of a pure state machine for one container and a supervisor that probes them all. The
rules are Docker's: a failure within the start period does not count; `retries` failures in a row make a
container unhealthy; one success makes it healthy and ends the start period."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress

from msgspec.structs import replace

from cluster.errors import Conflict, NotFound, ShoalError
from cluster.ids import new_container_id
from cluster.seams import MILLISECOND, SECOND, Clock, Random
from cluster.spec import HealthConfig
from worker.events import command_line
from worker.model.container import (
    ContainerState,
    ContainerStatus,
    EventSink,
    Health,
    HealthCheck,
    HealthProbe,
    HealthStatus,
)
from worker.runtime.runtime import Runtime

log = logging.getLogger("shoal.health")

KEPT_PROBES = 5
MAX_OUTPUT = 4096
"""This many bytes of a probe's output are kept, as in Docker."""

EXIT_DELAY = 300 * MILLISECOND
"""A command may fail because its container is exiting; the exit is known within this time."""
_DEFAULTS = HealthCheck()


def effective_check(
    image: HealthConfig | None, wanted: HealthConfig | None, shell: Sequence[str]
) -> HealthCheck | None:
    """Merge the container's health check over the image's and Docker's defaults; None if there is none.

    `shell` is the image's `SHELL`, empty where it has none.
    """
    base, over = image or HealthConfig(), wanted or HealthConfig()
    test = over.test or base.test
    if not test or test[0] == "NONE" or len(test) < 2:
        return None
    return HealthCheck(
        test=tuple(test),
        interval=over.interval or base.interval or _DEFAULTS.interval,
        timeout=over.timeout or base.timeout or _DEFAULTS.timeout,
        retries=over.retries or base.retries or _DEFAULTS.retries,
        start_period=over.start_period or base.start_period,
        start_interval=over.start_interval or base.start_interval or _DEFAULTS.start_interval,
        shell=tuple(shell) or _DEFAULTS.shell,
    )


def probe_command(check: HealthCheck) -> list[str]:
    """Return the command to run for `["CMD", …]` and `["CMD-SHELL", "…"]`."""
    if check.test[0] == "CMD-SHELL":
        return [*check.shell, check.test[1]]
    return list(check.test[1:])


def _in_start_period(health: Health, check: HealthCheck, since_start: int) -> bool:
    return (health.status is HealthStatus.STARTING or health.early) and since_start < check.start_period


def after_early_success(health: Health, probe: HealthProbe) -> Health:
    """Return the health after a probe ahead of the schedule has succeeded. Its failure never counts."""
    return Health(status=HealthStatus.HEALTHY, log=(*health.log, probe)[-KEPT_PROBES:], early=True)


def after_probe(health: Health, probe: HealthProbe, check: HealthCheck, since_start: int) -> Health:
    """Return the health after one more probe, which began `since_start` after the container."""
    kept = (*health.log, probe)[-KEPT_PROBES:]
    if probe.exit_code == 0:
        return Health(status=HealthStatus.HEALTHY, failing_streak=0, log=kept)
    if _in_start_period(health, check, since_start):
        return replace(health, log=kept)
    streak = health.failing_streak + 1
    status = HealthStatus.UNHEALTHY if streak >= check.retries else health.status
    return Health(status=status, failing_streak=streak, log=kept)


def pause_before_probe(health: Health, check: HealthCheck, since_start: int) -> int:
    """Return the delay in ns before the next probe, `since_start` after the container started."""
    if _in_start_period(health, check, since_start):
        return min(check.interval, check.start_interval)
    return check.interval


class HealthSupervisor:
    """The supervisor probes each running container that has a health check, and records the result in the
    runtime. `acted` receives the same exec events for a probe as for any other command."""

    def __init__(self, runtime: Runtime, clock: Clock, random: Random, acted: EventSink) -> None:
        self._runtime, self._clock, self._random, self._acted = runtime, clock, random, acted
        self._probing: dict[str, tuple[int, asyncio.Task[None]]] = {}

    async def run(self) -> None:
        """Watch the containers and probe them until cancelled."""
        watch = self._runtime.watch()
        try:
            async with asyncio.TaskGroup() as group:
                for config, state in self._runtime.list():
                    self._follow(group, config.id, state)
                async for id, changed in watch:
                    self._follow(group, id, changed)
        finally:
            self._probing.clear()

    def _follow(self, group: asyncio.TaskGroup, id: str, state: ContainerState | None) -> None:
        started, task = self._probing.get(id, (0, None))
        if state is not None and state.running and state.started_at == started:
            return
        if task is not None:
            task.cancel()
            del self._probing[id]
        if state is None or not state.running:
            return
        config, _ = self._runtime.get(id)
        if config.healthcheck is not None and config.healthcheck.test:
            probing = group.create_task(self._probe(id, config.healthcheck, state.started_at))
            self._probing[id] = (state.started_at, probing)

    async def _probe(self, id: str, check: HealthCheck, started_at: int) -> None:
        # The wall clock is asked once, so that setting it neither ends nor prolongs the start period.
        begun = self._clock.monotonic() - max(0, self._clock.now() - started_at)
        with suppress(NotFound):
            while True:
                _, state = self._runtime.get(id)
                await self._clock.sleep(
                    pause_before_probe(state.health, check, self._clock.monotonic() - begun)
                )
                if self._runtime.get(id)[1].status is ContainerStatus.PAUSED:
                    continue
                since_start = self._clock.monotonic() - begun
                probe = await self._run(id, check)
                if probe is None:
                    return
                if probe.exit_code != 0:
                    await self._clock.sleep(EXIT_DELAY)  # a container that ends has this task cancelled
                _, state = self._runtime.get(id)
                health = after_probe(state.health, probe, check, since_start)
                if health.status is not state.health.status:
                    log.info("health changed", extra={"container": id, "health": health.status.value})
                self._runtime.set_health(id, health)

    async def _run(self, id: str, check: HealthCheck) -> HealthProbe | None:
        """One probe; None when the container has ended."""
        begun, command = self._clock.now(), probe_command(check)
        config, _ = self._runtime.get(id)
        exec_id = {"execID": new_container_id(self._random)}
        for action in ("exec_create", "exec_start"):
            self._acted(f"{action}: {command_line(command)}", config, exec_id)
        try:
            result = await self._runtime.exec(id, command, timeout_ns=check.timeout, output_limit=MAX_OUTPUT)
        except (Conflict, NotFound):
            return None
        except (ShoalError, OSError) as error:
            return HealthProbe(start=begun, end=self._clock.now(), exit_code=-1, output=str(error))
        self._acted("exec_die", config, {**exec_id, "exitCode": str(result.exit_code)})
        output = result.output.decode(errors="replace")
        if result.timed_out:
            output = f"Health check exceeded timeout ({check.timeout / SECOND:g}s): {output}"
        return HealthProbe(start=begun, end=self._clock.now(), exit_code=result.exit_code, output=output)
