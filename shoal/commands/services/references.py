"""Resolves the names of networks, secrets and configs in flags to their ids."""

from collections.abc import Iterable, Sequence
from typing import TypeVar

from cluster.errors import InvalidArgument, NotFound
from cluster.spec import ConfigReference, CredentialSpec, NetworkAttachmentConfig, SecretReference
from shoal.client.engine.requests import Engine
from shoal.client.typed import changed

R = TypeVar("R", SecretReference, ConfigReference)


def network_id(engine: Engine, name: str) -> str:
    """Return the id of a network that services can use. Raises EngineError."""
    return str(engine.get(f"/networks/{name}", scope="swarm")["Id"])


def networks(
    engine: Engine, wanted: Iterable[NetworkAttachmentConfig]
) -> tuple[NetworkAttachmentConfig, ...]:
    """Return the attachments with their networks resolved to ids. Raises EngineError."""
    return tuple(changed(each, target=network_id(engine, each.target)) for each in wanted)


def secrets(engine: Engine, wanted: Sequence[SecretReference]) -> tuple[SecretReference, ...]:
    """Resolve secret references to ids. Raises NotFound, or InvalidArgument if two share a file."""
    _check_files("secret", wanted)
    ids = _ids(engine, "secret", {each.secret_name for each in wanted})
    return tuple(changed(each, secret_id=ids[each.secret_name]) for each in wanted)


def configs(engine: Engine, wanted: Sequence[ConfigReference]) -> tuple[ConfigReference, ...]:
    """Resolve config references to ids. Raises NotFound, or InvalidArgument if two share a file."""
    _check_files("config", wanted)
    ids = _ids(engine, "config", {each.config_name for each in wanted})
    return tuple(changed(each, config_id=ids[each.config_name]) for each in wanted)


def credential(engine: Engine, wanted: CredentialSpec) -> tuple[CredentialSpec, tuple[ConfigReference, ...]]:
    """Resolve a credential spec's config to its id; return it with the reference. Raises NotFound."""
    if not wanted.config:
        return wanted, ()
    config_id = _ids(engine, "config", {wanted.config})[wanted.config]
    reference = ConfigReference(config_name=wanted.config, config_id=config_id, runtime={})
    return changed(wanted, config=config_id), (reference,)


def _check_files(kind: str, wanted: Sequence[R]) -> None:
    files = [each.file.name for each in wanted if each.file is not None]
    for name in files:
        if files.count(name) > 1:
            raise InvalidArgument(f"two {kind}s can't be the same file {name}: give one another target=")


def _ids(engine: Engine, kind: str, names: set[str]) -> dict[str, str]:
    if not names:
        return {}
    listed = engine.get(f"/{kind}s", filters={"name": sorted(names)})
    ids = {str(each["Spec"]["Name"]): str(each["ID"]) for each in listed}
    for name in sorted(names - ids.keys()):
        raise NotFound(f"{kind} not found: {name}")
    return ids
