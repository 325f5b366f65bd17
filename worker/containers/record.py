"""A standalone container's record keeps the user's settings, beside what the runtime needs."""

from functools import lru_cache

import msgspec

from worker.containers.request import HostConfig, Settings
from worker.endpoints import EndpointSettings
from worker.model.container import ContainerConfig


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A record holds a standalone container's settings, completed from its image.

    `endpoints` are its networks, by id for those that were found, in the order of its interfaces.
    """

    settings: Settings
    host: HostConfig
    endpoints: dict[str, EndpointSettings] = {}
    stopped_by_user: bool = False
    needs_shareable_ipc: bool = False
    """The IPC namespace that it joins must be shareable."""
    stopped_with_machine: bool = False
    """It ran until its machine was shut down, so its exit code does not say that its work is done."""
    pids_updated: bool = False
    """An update has named its limit of processes. dockerd then shows 0 for none, and otherwise null."""


def encode(record: Record) -> str:
    """Encode a record as JSON for ContainerConfig.record."""
    return msgspec.json.encode(record).decode()


def record_of(config: ContainerConfig) -> Record | None:
    """Return the record of a standalone container; None for a task's."""
    return _decode(config.record) if config.record else None


@lru_cache(4096)  # lists look at all containers in turn: a smaller cache would forget each in time
def _decode(text: str) -> Record:
    return msgspec.json.decode(text, type=Record)


def with_record(config: ContainerConfig, record: Record) -> ContainerConfig:
    """Return the config with another record."""
    return msgspec.structs.replace(config, record=encode(record))
