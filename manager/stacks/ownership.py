"""The rule of `cluster.api.stacks.identity` is applied to the stored stacks here. Pure."""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from cluster.api.stacks import identity
from cluster.api.stacks.checkout import Checkout, Purpose, Verdict
from cluster.api.stacks.identity import Holding, Holdings
from cluster.errors import Conflict
from cluster.objects import Deployment, Service, Stack
from cluster.rbac import Caller, caller_in
from cluster.values.stack_label import IMAGE
from manager.stacks.records import all_stacks, read_stack, write_stack
from manager.store import Transaction, View


def verdict(view: View, name: str, caller: Caller, checkout: Checkout, purpose: Purpose) -> Verdict:
    """Decide whether a checkout may act on a stack."""
    # Only a deployment can concern any other stack.
    candidates = all_stacks(view) if purpose is Purpose.DEPLOY else [read_stack(view, checkout.shared)]
    others = _others(view, name, caller, candidates)
    return identity.judge(checkout, purpose, _holding(view, read_stack(view, name)), others)


def claim(tx: Transaction, deployment: Deployment, checkout: Checkout | None) -> None:
    """Record whose the stack is, in the transaction that stores its deployment. Raises Conflict if it is
    another project's. A writer that reports no checkout is not judged, and erases nothing."""
    if checkout is None:
        return
    stack = read_stack(tx, deployment.stack)
    holding = _holding(tx, stack)
    shared = _others(tx, stack.id, caller_in(deployment.caller), [read_stack(tx, checkout.shared)])
    judged = identity.judge(checkout, Purpose.DEPLOY, holding, shared)
    if judged.objections:
        raise Conflict("\n".join(judged.objections)).unless(judged.flag)
    project = identity.claimed(checkout, holding)
    write_stack(tx, replace(stack, project=project, environment=checkout.environment))


def introductions(
    view: View, deployment: Deployment, checkout: Checkout | None
) -> list[Callable[[Transaction], None]]:
    """Return the writes that tell a moved project's other stacks of its new place. `view` is from before
    `claim`. Each stack has its own write, as all their values may not fit into one entry."""
    if checkout is None:
        return []
    stack = _holding(view, read_stack(view, deployment.stack))
    others = _others(view, stack.name, caller_in(deployment.caller), all_stacks(view))
    return [partial(_introduce, name, checkout) for name in identity.relatives(checkout, stack, others)]


def _introduce(name: str, checkout: Checkout, tx: Transaction) -> None:
    stack = read_stack(tx, name)
    if stack.project.marks:  # it may have been removed meanwhile
        write_stack(tx, replace(stack, project=identity.introduced(checkout, stack.project)))


def _others(view: View, name: str, caller: Caller, candidates: list[Stack]) -> Holdings:
    return {
        each.id: _holding(view, each)
        for each in candidates
        if each.id != name and each.project.marks and caller.may_use(each.id)
    }


def _holding(view: View, stack: Stack) -> Holding:
    running = {
        each.spec.name.removeprefix(f"{stack.id}_"): (each.spec.labels or {}).get(IMAGE, "")
        for each in view.of_stack(Service, stack.id)
    }
    return Holding(stack.id, stack.project, stack.environment, running, bool(stack.variables))
