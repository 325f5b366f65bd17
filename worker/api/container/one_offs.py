"""A node shows a one-off's arguments, variables and output only to its user. A team can't call a node's
routes for containers, so this is all that the rule of `manager.rbac.task_secrets` leaves to check here."""

from msgspec.structs import replace

from cluster.errors import Forbidden
from cluster.protocol.one_offs import HIDDEN, may_watch, without_values
from worker.api.caller import ASKS
from worker.model.container import ContainerConfig
from worker.model.task_ids import RUN_BY_LABEL, task_id_of


def is_hidden(config: ContainerConfig) -> bool:
    """Tell whether a container is another user's one-off."""
    is_one_off = config.stdin_once and bool(task_id_of(config))
    return is_one_off and not may_watch(ASKS.get(), config.labels.get(RUN_BY_LABEL))


def shown(config: ContainerConfig) -> ContainerConfig:
    """Return a container's configuration as the caller may see it."""
    return (
        replace(config, args=(HIDDEN,), env=tuple(without_values(config.env)))
        if is_hidden(config)
        else config
    )


def require_shown(config: ContainerConfig) -> None:
    """Raise Forbidden if the caller may not see a container's processes and output."""
    if is_hidden(config):
        raise Forbidden(f"{ASKS.get().name} may not look into {config.name}: it is another user's one-off")
