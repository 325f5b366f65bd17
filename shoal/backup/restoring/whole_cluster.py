"""Checks and prepares the restore of a whole cluster on one machine, before any manager exists."""

import os
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cluster.api.restore import (
    ClusterRequest,
    RestoreRequest,
)
from cluster.objects import Node, Service
from cluster.objects.data_claim import slot_name
from cluster.objects.restore import Restore, RestoreStep, StepKind
from cluster.volumes.backup import VolumeSource
from cluster.volumes.holdings import holdings
from manager.backup.file import Contents
from manager.backup.manifest import Manifest
from manager.backup.new_machines import on_new_machines
from manager.backup.schedule import ended
from manager.data.node_names import names_in
from manager.explain.formatting import many
from manager.restores.destinations import check_apart, destination, with_successors
from manager.restores.planning.dump_volumes import propose_dumps
from manager.restores.planning.logins import propose_logins
from manager.restores.planning.proposal import Proposal
from manager.store import Transaction, View
from shoal.backup.node import ThisNode
from shoal.backup.restoring import migrations
from shoal.backup.restoring.nodes import check_used
from shoal.backup.restoring.parts import target_of
from shoal.backup.restoring.room import Need, image_size, low_space_warnings, shortage
from shoal.backup.restoring.saved_nodes import namesakes
from shoal.backup.restoring.source import Source
from shoal.backup.run import result_of
from worker.replicated_volumes.disk import spare


async def propose_cluster(
    swarm: ThisNode,
    source: Source,
    plan: Restore,
    state: View,
    asked: ClusterRequest,
    options: RestoreRequest,
) -> Proposal:
    """Return the plan for restoring a cluster, with the summary, warnings and reasons to refuse (`Proposal`).

    Only the checks that need no manager are made. Conflicts between services are not looked for, because the
    original cluster had accepted those services.
    """
    proposal = Proposal(replace(plan, steps=()) if asked.state_only else plan)
    proposal.lines.append(f"+ the cluster, with {many(state.count(Service), 'service')}")
    with proposal.gathering():
        await swarm.node.check_restore(options)
    when_needed = "If that stack's volumes are lost" if asked.state_only else "To use it"
    proposal.warnings += source.newer_points(
        lambda point: f"{when_needed}, run `shoal restore stack {point.stack} --backup {point.id}` afterwards"
    )
    if asked.state_only:
        proposal.warnings.append(migrations.STATE_ONLY)
        return proposal
    local = await source.local_steps(plan)
    with proposal.gathering():
        check_used(plan.hosts, former_hostnames(plan, state, source.by_id), ())
    with proposal.gathering():
        check_apart(local, plan.hosts, {})
    own_name, needs = os.uname().nodename, []
    former, machine = namesakes(state, source.by_id), {"ID": own_name, "Description": {"Hostname": own_name}}
    hosts = with_successors(plan, former, {own_name: machine}).hosts
    for step in local:
        hostname, part = destination(step.host, hosts, [own_name]), await source.volume(step)
        when = "" if hostname == own_name else ", once that node has joined"
        if hostname in former:
            when = f", once a further node with the hostname {former[hostname]} has joined in its place"
        proposal.lines.append(f"+ volume {step.name} on {hostname}{when}")
        if hostname == own_name and not part.options:  # else it has a disk of its own
            needs.append(Need(target_of(part, step.name, hostname), part.size))
    free = spare(swarm.engine.volumes.root)
    if refusal := shortage(needs, free):
        proposal.obstacles.append(refusal)
    here = {each.name for each in swarm.engine.volumes.all()}
    proposal.warnings += [
        f"this machine still has a volume {name}, which may have newer data than the backup. The services "
        "will use the data from the backup. To keep the data that is on the machines instead, use "
        "--state-only"
        for name in sorted(here & {step.name for step in local})
    ]
    for step in (each for each in plan.steps if each.is_lacking):
        text, _ = await source.describe_lack(plan.backup, step)
        proposal.warnings.append(f"{text}. These services will wait for it: {', '.join(step.services)}")
    saved = await source.saved(plan)
    propose_dumps(proposal, saved, state)
    propose_logins(proposal, saved, state)
    images = [await image_size(source, step) for step in plan.steps if step.kind is StepKind.IMAGE]
    further = sum(images) + sum(proposal.dump_sizes.values())
    proposal.warnings += low_space_warnings(
        "images and dumps", further, free - sum(each.size for each in needs)
    )
    proposal.warnings += constraint_warnings(state.all(Service), plan.hosts)
    return proposal


def starting_state(
    contents: Contents,
    backup: Manifest,
    plan: Restore | None,
    now: int,
    passphrase: str = "",
    latest: int = 0,
) -> Contents:
    """Return the state with which the restored manager starts, given the backup's state `contents`.

    With a `plan`, the former nodes are removed, and the plan is stored as the restore in progress. Without a
    plan, the nodes stay members and keep their data. In both cases:

    - `backup` is marked as ended, because the state was saved while `backup` was still running.
    - `passphrase`, the repository's current passphrase, replaces the saved one.
    - The cluster's generation is raised to `latest`, the highest generation in the repository. Backups of a
      higher generation take precedence, so the cluster's next backups would otherwise count as stale.
    """
    cluster, record = contents.cluster, contents.cluster.backups
    ancestry = cluster.ancestry
    if record and record.running and record.running.id == backup.id:
        result = result_of(backup, damaged=bool(record.damage))
        record = ended(record, result, backup.time)
    if record and passphrase:
        store = replace(record.settings.store, passphrase=passphrase)
        record = replace(record, settings=replace(record.settings, store=store))
    if latest > ancestry.generation:
        ancestry = replace(ancestry, generation=latest)
    if (record, ancestry) != (cluster.backups, cluster.ancestry):
        tx = Transaction(contents.view)
        tx.update(replace(cluster, backups=record, ancestry=ancestry))
        contents = contents._replace(view=tx.commit(contents.view.index + 1, now)[0])
    return contents if plan is None else on_new_machines(contents, plan, now)


def constraint_warnings(services: Iterable[Service], renamed: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each placement constraint `node.hostname==OLD` that names a replaced node.

    `renamed` is {OLD: NEW}, from the user's `--node OLD=NEW` flags.
    """
    former = {f"node.hostname=={old}".lower(): new for old, new in renamed.items() if old != new}
    for service in services:
        name, placement = service.spec.name, service.spec.task_template.placement
        for constraint in (placement.constraints if placement else None) or ():
            if new := former.get(constraint.replace(" ", "").lower()):
                yield (
                    f"service {name} will not start, because a placement constraint requires the node that "
                    f"{new} replaces. After the restore, run `shoal service update --constraint-rm "
                    f"{shlex.quote(constraint)} {name}`"
                )


def has_survived(step: RestoreStep, intact: Sequence[VolumeSource]) -> bool:
    """Return whether the volume that a step would restore still exists among the `intact` volumes.

    An intact volume matches if it has the step's volume name, and also either the step's node or one of the
    step's replica slots.
    """
    slots = {slot_name(each.service_name, each.slot) for each in step.claims}
    copies = (each for each in intact if each.name == step.name)
    return any(
        step.host in (each.hostname, each.node_id) or not slots.isdisjoint(each.slots) for each in copies
    )


def is_on_this_machine(step: RestoreStep, held: Collection[str], state: View) -> bool:
    """Return whether this machine already had the volume that a step would restore.

    `held` has the names of the machine's volumes before the restore. A matching name is enough, because the
    volume may have moved here since the backup. The exception is a name that the backup's `state` shows on
    this machine while the step is for another node: then the two nodes had different volumes of one name.
    """
    own = [each for each in state.all(Node) if each.description.hostname == os.uname().nodename]
    was_here = any(step.host in (each.id, each.description.hostname) for each in own)
    is_new_here = all(step.name not in holdings(each).filled for each in own)
    return step.name in held and (was_here or is_new_here)


def former_hostnames(restore: Restore, state: View, by_id: Collection[str] = ()) -> set[str]:
    """Return the names of all nodes in the backup's `state`, and of the nodes that the steps' data is from.

    A step's node may be missing from `state` if the step reads an earlier backup. A name is a hostname, or
    the node's id if the hostname is ambiguous or the id is in `by_id`.
    """
    names = set(names_in(state, by_id).values())
    return names.union(step.host for step in restore.steps) - {""}
