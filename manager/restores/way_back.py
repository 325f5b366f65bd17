"""Puts the managers' state back to how it was before a restore, for an abort or an undo.

That state is the services' specs, the *claims* (the records of which node has a service's data), the host
names of replicas, and the records of which jobs have run on the data.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.api.deployments import WantedService, WantedStack
from cluster.extensions.depends_on import COMPLETED
from cluster.objects import DataClaim, Node, Service, Task
from cluster.objects.data_claim import DataMark, next_generation, slot_name
from cluster.objects.restore import Origin, Restore, StepKind
from cluster.values.logins import bound
from cluster.volumes.holdings import holdings
from manager.data import host_names
from manager.data.choices import put_claim
from manager.data.claims import installed
from manager.data.marks import known_marks, successor_mark
from manager.deployments import expiry
from manager.deployments.releases import history, in_force, revision, services_of
from manager.deployments.restored.undoable import earlier_services
from manager.orchestrator.jobs.job import is_repeated, next_execution
from manager.orchestrator.readiness import readiness
from manager.store import Transaction, View
from manager.store.tables import stack_of


def wanted_stack(view: View, stack: str, restore: Restore) -> WantedStack | None:
    """Return the deployment request that gives a stack back the specs that it had before an earlier restore.

    `restore` is the abort or undo of that earlier restore. Return None if `restore` is an ordinary restore
    instead, or if no release has changed the stack's services since the earlier restore began.
    """
    if (origin := restore.returns_to) is None or not (earlier := earlier_services(view, stack, origin)):
        return None
    present = {each.spec.name: each for each in services_of(view, stack)}
    kept = {name: each for name, each in (present | earlier).items() if each is not None}
    wanted = WantedStack(
        services=[
            WantedService(
                spec=replace(each.spec, name=name),
                depends_on="",  # none of them can start yet, and the labels keep the order of the start
                registry_auth=bound(each.login, each.spec.task_template.image) if name in earlier else "",
                no_start=each.stopped or name in origin.stopped,
            )
            for name, each in kept.items()
        ],
        prune=True,
        allow_empty_volumes=True,  # the volumes of the services that go are kept
        revision=revision(view, stack),
        subject="as before the restore" if restore.aborts else "undo of the restore",
        backup=origin.stamp,
        expires=expiry.as_wanted(view, stack),
    )
    release = in_force([each for each in history(view, stack) if each.created_version <= origin.version])
    return replace(wanted, commit=release.commit, commit_time=release.commit_time) if release else wanted


def mark_for(view: View, origin: Origin, name: str, node_id: str, now: int) -> tuple[DataMark | None, bool]:
    """Return (mark, refused) for the local volume `name`, whose pre-restore data is put back on `node_id`.

    The data guard keeps services from starting on wrong or outdated data. A *mark* tells the guard which data
    a copy is, and how recent.

    - `mark` is newer than the mark of the restored data, so that the guard accepts the pre-restore data
      again. It is None if no service was recorded as using this copy before the restore. The copy then keeps
      its old mark.
    - `refused` says whether the guard already rejected this copy before the restore.
    """
    claims = [each for each in origin.claims if (each.source, each.node_id) == (name, node_id)]
    if not (marks := [each.mark for each in claims if each.mark is not None]):
        return successor_mark(view, name, node_id, now) if claims else None, False
    generation = next_generation([*marks, *known_marks(view, name)], now)
    refused = any(each.id in origin.refused for each in claims)
    return replace(marks[0], generation=generation, used_at=generation), refused


def follow(tx: Transaction, before: Restore | None, after: Restore | None, now: int) -> None:
    """Update the managers' state as an abort or undo progresses from the record `before` to `after`.

    Do nothing if `after` is an ordinary restore. Otherwise, `after` reverts an earlier restore:

    - While steps remain, services that were stopped before the earlier restore are stopped again if a release
      has started them.
    - When the last step is done, the claims (which node has a service's data), the replicas' host names and
      the jobs' results get their values from before the earlier restore. This happens in the same transaction
      that lets the services start.
    """
    if after is None or (origin := after.returns_to) is None:
        return
    if not all(step.done for step in after.steps):
        stacks = {step.name for step in after.steps if step.kind is StepKind.SPECS and step.name}
        for service in filter(None, (tx.by_name(Service, name) for name in origin.stopped)):
            if not service.stopped and stack_of(service) in stacks:  # a release has started it
                tx.update(replace(service, stopped=True))
    elif before is not None and not all(step.done for step in before.steps):
        for name in sorted(_volumes_put_back(tx, after)):
            _claims_back(tx, origin, name)
        _host_names_back(tx, origin)
        _jobs_back(tx, origin, now)


def directed(view: View, name: str, restore: Restore) -> Iterator[Task]:
    """Yield updated pending tasks of service `name`, redirected to the node that had their data originally.

    `restore` is the abort or undo of an earlier restore. If the earlier restore wrote a replica's data to a
    different node, the replica's task has that node as its `data_node`. Only such tasks are yielded.
    """
    service, origin = view.by_name(Service, name), restore.returns_to
    if service is None or origin is None:
        return
    written = {step.copy.node_id for step in restore.steps if step.copy and not step.failed} - {""}
    for task in view.tasks_of_service(service.id):
        home = origin.homes.get(slot_name(name, task.slot))
        waits = not (task.node_id or task.desired_state.stops)
        if waits and home and task.data_node in written - {home}:
            yield replace(task, data_node=home, data_history=(home,), given_up=None)


def _volumes_put_back(view: View, restore: Restore) -> set[str]:
    """Return the names of the volumes that the abort or undo `restore` has put back.

    A volume is left out if its step has failed on a node that is still in the cluster.
    """
    steps = [step for step in restore.steps if step.copy]
    left = {e.name for e in steps if e.failed and e.copy and view.get(Node, e.copy.node_id)}
    return {step.name for step in steps} - left


def _claims_back(tx: Transaction, origin: Origin, name: str) -> None:
    earlier = {claim.id: claim for claim in origin.claims if claim.source == name}
    for claim in list(tx.claims_on(name)):
        if claim.id not in earlier:
            tx.delete(DataClaim, claim.id)
    for claim in earlier.values():
        stored = tx.get(DataClaim, claim.id)
        put_claim(tx, replace(claim, version=stored.version) if stored else claim)
    for node_id in sorted(
        {each.node_id for each in earlier.values() if each.id not in origin.refused} - {""}
    ):
        installed(tx, name, node_id, holdings(tx.get(Node, node_id))[name].mark)


def _host_names_back(tx: Transaction, origin: Origin) -> None:
    usual = {replica: host_names.usual_name(replica) for replica in host_names.names_of(tx, origin.services)}
    host_names.record(tx, usual | origin.host_names)


def _jobs_back(tx: Transaction, origin: Origin, now: int) -> None:
    """Reset the record of which jobs, such as migrations, have run on the data to its pre-restore state.

    If the restore reran a job and that run failed, run the job once more, now on the pre-restore data.
    Otherwise the failure would block the services that depend on the job.
    """
    for name, earlier in origin.jobs.items():
        job = tx.by_name(Service, name)
        if job is None or (status := job.job_status) is None:
            continue
        has_run_since = status.job_iteration != earlier.job_iteration
        if has_run_since and is_repeated(job) and readiness(tx, job, COMPLETED).failed:
            tx.update(replace(job, job_status=replace(next_execution(job, now), after_restore=True)))
        elif status.undone_by != earlier.undone_by:
            tx.update(replace(job, job_status=replace(status, undone_by=earlier.undone_by)))
