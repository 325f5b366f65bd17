"""`Stack.defaults` says whether a stack is safe, and only a deployment changes it.

A service's label `DEFAULTS` is a result: it tells nodes and controllers that the spec has got the defaults.
"""

from msgspec.structs import replace

from cluster.api.deployments import PLAIN, SAFE, WantedStack
from cluster.objects import Deployment, Service
from cluster.objects.deployment import DeploymentStatus
from cluster.objects.stacks.stack import Defaults
from cluster.spec import ServiceSpec
from cluster.values.stack_label import DEFAULTS
from manager.stacks.records import is_safe, read_stack, write_stack
from manager.store import Transaction, View


def has_defaults(spec: ServiceSpec) -> bool:
    """Return whether the safe defaults have been written into a spec."""
    return (spec.labels or {}).get(DEFAULTS) == SAFE


def deploys_safely(view: View, stack: str, wanted: WantedStack, *, is_rollback: bool) -> bool:
    """Return whether a deployment gives its services the safe defaults."""
    if wanted.defaults == PLAIN:
        # A rollback, a restore and `stack deploy` say "plain" although no user has asked for that.
        is_implied = is_rollback or bool(wanted.backup) or wanted.as_docker
        return is_implied and is_safe(view, stack)
    return wanted.defaults == SAFE or is_safe(view, stack) or not view.of_stack(Service, stack)


def begin_defaults(tx: Transaction, deployment: Deployment) -> None:
    """Make a stack safe as soon as a safe deployment begins. An opt-out waits for its deployment's end."""
    if deployment.safe:
        _store(tx, deployment.stack, safe=True)


def settle_defaults(tx: Transaction, deployment: Deployment, status: DeploymentStatus) -> None:
    """Store the defaults that a stack has after a deployment has ended with this status."""
    services = tx.of_stack(Service, deployment.stack)
    if not services:
        return
    if status in (DeploymentStatus.DEPLOYED, DeploymentStatus.CANARY):
        _store(tx, deployment.stack, safe=deployment.safe)
    elif not any(has_defaults(service.spec) for service in services):
        # A failed opt-in was taken back whole, or a failed opt-out has reached every service.
        _store(tx, deployment.stack, safe=False)


def opt_out_warnings(view: View, deployment: Deployment) -> list[str]:
    """Return what a stack loses if this deployment makes it plain."""
    if deployment.safe or not is_safe(view, deployment.stack):
        return []
    return [
        f"stack {deployment.stack} loses the safe defaults. If a node is drained or fails, its services "
        "start on other nodes with empty volumes. Old tasks stop before new ones are ready, and a failed "
        "release is not rolled back, including this one. To keep the safe defaults, remove `defaults: "
        "plain` from `x-shoal`"
    ]


def _store(tx: Transaction, stack: str, *, safe: bool) -> None:
    write_stack(tx, replace(read_stack(tx, stack), defaults=Defaults.SAFE if safe else Defaults.PLAIN))
