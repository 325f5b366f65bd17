"""Every new cluster volume passes `add_volume`: the API's and a deployment's."""

from cluster.errors import InvalidArgument
from cluster.objects import Secret, Volume
from cluster.spec import VolumeSpec
from cluster.validation.volume import checked
from manager.store import Transaction


def add_volume(tx: Transaction, spec: VolumeSpec, id: str) -> Volume:
    """Check and create a cluster volume. Raises ShoalError."""
    new = Volume(id=id, spec=checked(spec))
    _check_secrets(tx, new.spec)
    tx.create(new)
    return new


def _check_secrets(tx: Transaction, spec: VolumeSpec) -> None:
    wanted = [each.secret for each in spec.cluster.secrets or ()]
    missing = [each for each in wanted if not (tx.get(Secret, each) or tx.by_name(Secret, each))]
    if missing:
        plural = "s" if len(missing) > 1 else ""
        raise InvalidArgument(f"secret{plural} not found: {', '.join(missing)}")
