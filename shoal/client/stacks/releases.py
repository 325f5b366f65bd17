"""`Client`'s calls about releases are carried out here, and answered with its own objects."""

import time
from collections.abc import Iterator
from copy import deepcopy
from typing import TypedDict, cast

import msgspec

from cluster.api import deployments as wire
from cluster.errors import InvalidArgument
from shoal.client.answers import SpecJson
from shoal.client.engine.credentials import Credentials
from shoal.client.engine.errors import TimedOut
from shoal.client.engine.requests import Engine, Json
from shoal.client.objects import DeploymentFailed, Plan, Release
from shoal.client.pinning import pin_in_place
from shoal.client.stacks import deployments
from shoal.client.typed import changed, typed


class _ServiceJson(TypedDict, total=False):
    Spec: SpecJson
    RegistryAuth: str
    Pinning: str


class _WantedJson(TypedDict, total=False):
    """These keys of a caller's WantedStack are read here."""

    Services: list[_ServiceJson]
    AllowEmptyVolumes: bool


class StackReleases:
    """These are the releases of one stack. `Client` has the meaning of each call."""

    def __init__(self, engine: Engine, stack: str) -> None:
        self._engine, self._stack = engine, stack

    def plan(self, wanted: Json, resolve: bool, login: bool) -> Plan:
        """Plan a deployment."""
        plan = deployments.preview(self._engine, self._stack, self._completed(wanted, resolve, login))
        allowed = cast(_WantedJson, wanted).get("AllowEmptyVolumes")
        return Plan(msgspec.to_builtins(changed(plan, empty_volumes=[] if allowed else None)))

    def deploy(self, wanted: Json, resolve: bool, login: bool) -> Release:
        """Start a deployment."""
        return self._post(self._completed(wanted, resolve, login))

    def plan_rollback(self, number: int | None) -> Plan:
        """Plan a rollback."""
        return Plan(msgspec.to_builtins(deployments.preview(self._engine, self._stack, _earlier(number))))

    def roll_back(self, number: int | None, allow_empty_volumes: bool) -> Release:
        """Start a rollback."""
        return self._post(_earlier(number, allow_empty_volumes))

    def listed(self) -> list[Release]:
        """List the releases."""
        return list(map(_release, deployments.releases(self._engine, self._stack).releases))

    def inspect(self, number: int) -> Release:
        """Return one release."""
        return _release(deployments.inspect(self._engine, self._stack, number))

    def cancel(self, release: Release) -> Release:
        """Cancel a deployment."""
        return _release(deployments.cancel(self._engine, self._stack, release.number))

    def follow(self, release: Release) -> Iterator[Release]:
        """Yield each new state."""
        last = None
        for now in self._looks(release):
            if now != last:
                yield (last := now)

    def wait(self, release: Release, timeout: float | None) -> Release:
        """Return the last state, if that is a good one."""
        began = time.monotonic()
        for now in self._looks(release):
            if now.active and timeout is not None and time.monotonic() - began >= timeout:
                raise TimedOut(
                    f"timed out waiting for release {now.number} of stack {now.stack}, which is still "
                    f"{now.status}. The deployment continues in the cluster"
                )
        if now.status not in ("deployed", "canary"):
            raise DeploymentFailed(now)
        return now

    def _looks(self, release: Release) -> Iterator[Release]:
        looks = deployments.follow(self._engine, typed(release.json, wire.Release), self._engine.on_warning)
        return map(_release, looks)

    def _post(self, wanted: deployments.Wanted) -> Release:
        release = deployments.post(self._engine, self._stack, wanted, self._engine.on_warning)
        for warning in release.warnings:
            self._engine.on_warning(f"warning: {warning}")
        return _release(release)

    def _completed(self, wanted: Json, resolve: bool, login: bool) -> Json:
        """Return the wanted stack with logins, and with its images pinned."""
        wanted = deepcopy(wanted)
        try:
            services = [
                (each, each["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] + "")
                for each in cast(_WantedJson, wanted).get("Services") or ()
            ]
        except (KeyError, TypeError):
            raise InvalidArgument(
                'each of "Services" must be {"Spec": a ServiceSpec with an image}'
            ) from None
        for service, image in services:
            if login and not service.get("RegistryAuth"):
                service["RegistryAuth"] = Credentials.usual().header(image)
            if resolve and "@" not in image:
                pin_in_place(
                    self._engine, cast(Json, service["Spec"]["TaskTemplate"]), service.get("RegistryAuth", "")
                )
                is_resolved = "@" in service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
                service.setdefault("Pinning", wire.Pinning.RESOLVED if is_resolved else wire.Pinning.NEWEST)
        return wanted


def _earlier(number: int | None, allow_empty_volumes: bool = False) -> wire.WantedRelease:
    if number is not None and number < 1:
        raise InvalidArgument(f"{number} is not the number of a release")
    return wire.WantedRelease(release=number or 0, allow_empty_volumes=allow_empty_volumes)


def _release(release: wire.Release) -> Release:
    return Release(msgspec.to_builtins(release))
