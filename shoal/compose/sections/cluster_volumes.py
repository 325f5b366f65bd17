"""A Compose file describes cluster volumes under `x-cluster-spec`; a deployment creates the missing ones."""

from collections.abc import Mapping
from typing import Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.spec import ClusterVolumeSpec, VolumeSpec
from cluster.spec.naming import engine_name
from cluster.validation.volume import checked
from cluster.values import quantities
from shoal.client.stacks.namespace import Namespace
from shoal.compose.syntax.long_form import LongPayload, LongVolume

KEY: Final = "x-cluster-spec"
_SIZES = {"required_bytes", "limit_bytes"}
_USERS_OWN = "segments"
"""Below it, keys are a driver's words."""


def spec(
    key: str, volume: LongVolume, secrets: Mapping[str, LongPayload], namespace: Namespace
) -> VolumeSpec:
    """Return a cluster volume's spec for the API. Raises InvalidArgument."""
    plain = volume.get(KEY) or {}
    try:
        cluster = msgspec.convert(_renamed(plain), ClusterVolumeSpec)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"{KEY}: {error}") from error
    given = [
        msgspec.structs.replace(each, secret=_secret(each.secret, secrets, namespace))
        for each in cluster.secrets or ()
    ]
    return checked(
        VolumeSpec(
            name=volume.get("name") or namespace.scope(key),
            driver=volume.get("driver", ""),
            driver_opts=volume.get("driver_opts"),
            labels=namespace.labels(volume.get("labels")),
            cluster_volume_spec=msgspec.structs.replace(cluster, secrets=given or None),
        )
    )


def _secret(name: str, secrets: Mapping[str, LongPayload], namespace: Namespace) -> str:
    """The full name of a secret of the file; others are named as they are."""
    if name not in secrets:
        return name
    secret = secrets[name]
    return secret.get("name") or (name if secret.get("external") else namespace.scope(name))


def _renamed(value: object) -> object:
    """With the API's names for the file's."""
    if isinstance(value, list):
        return [_renamed(each) for each in value]
    if not isinstance(value, dict):
        return value
    return {
        engine_name(key): each
        if key == _USERS_OWN
        else quantities.size(str(each))
        if key in _SIZES
        else _renamed(each)
        for key, each in value.items()
    }
