"""The command `shoal upgrade` and its loop over the machines."""

import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import click

from cluster.errors import ShoalError
from cluster.objects.formats import NEWEST_FORMAT
from shoal.cli.forms import flag, one
from shoal.cli.output import activity, eprint, print_line, table
from shoal.cli.session import Session, pass_session
from shoal.client.engine.requests import Engine
from shoal.client.upgrades import refusal, running_at
from shoal.tools.upgrade import machine, replaced_tasks
from shoal.tools.upgrade.order import Machine, Wait, machines, next_step, of_managers

TIMEOUT_SECONDS = 120.0
"""A machine may take this long to be healthy again after its upgrade."""
_LOOK_SECONDS = 1.0
_WAY_BACK = (
    "You can go back to the previous version until you run `shoal cluster finalize`, which `shoal upgrade` "
    "never does. Run it when all nodes are upgraded and all is well."
)
_GOING_BACK = (
    "This goes back to Shoal {}, without the fixes and guards that CHANGELOG.md lists for later versions."
)


@click.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("nodes", metavar="[NODE]...", nargs=-1)
@one("-l --login", "Log in by ssh as this user: root, or one with sudo", default="")
@flag("--dry-run", "Only show the order and the obstacles")
@pass_session
def upgrade(session: Session, file: Path, nodes: tuple[str, ...], login: str, dry_run: bool) -> None:
    """Perform a rolling upgrade of the cluster to the version in FILE, one machine at a time.

    FILE is a wheel, a source archive or a Debian package. Before any machine is upgraded, the new version
    checks the daemon's settings on all machines.

    The command installs FILE on each node over ssh, at the address that `docker node inspect` shows.
    Containers keep running. It continues with the next node once the upgraded node and all managers are
    available. If a node is unhealthy, the upgrade stops. If any of a node's tasks stopped during its upgrade,
    the command prints a warning.

    All nodes must run the previous version or this one, and the upgrade to the previous version must be
    finalized. You can go back to the previous version until you run `shoal cluster finalize`.
    """
    machine.installation(file)
    engine, ids = session.engine, {session.node_id(name) for name in nodes}
    running = running_at(engine)
    if running.state is None and (
        reason := refusal(NEWEST_FORMAT, running)
    ):  # it may lack what is asked next
        raise ShoalError(_stopped("", reason, ()))
    plan = _look(engine, ids)
    checks = {
        each.name: machine.check(file, each.address, login) for each in plan.machines if not each.trouble
    }
    target = max((each.format for each in checks.values()), default=0) or NEWEST_FORMAT
    obstacles = refusal(target, running).splitlines() or [
        f"{name}: {line}" for name, each in checks.items() for line in each.obstacle.splitlines()
    ]
    version = max((each.version for each in checks.values()), default="")
    back = target < NEWEST_FORMAT
    notes = [_GOING_BACK.format(version)] if back else []
    way_back = [_WAY_BACK] if (running.state or target) < target else []
    if dry_run:
        rows = [[each.name, each.address, each.role, each.trouble or "well"] for each in plan.machines]
        table(["HOSTNAME", "ADDRESS", "ROLE", "STATE"], rows)
        print_line(*_section("Managers", plan.managers.splitlines()), *_section("In the way", obstacles))
        if obstacles:
            raise ShoalError("this version would be refused")
        for line in (*notes, *way_back):
            print_line("", line)
        return
    if obstacles:
        raise ShoalError(_stopped("", "\n".join(obstacles), ()))
    for line in notes:
        eprint(line)
    key = session.engine.get("/swarm/unlockkey")["UnlockKey"]

    ran_before: dict[str, dict[str, str]] = {}

    def install(each: Machine) -> None:
        ran_before[each.id] = replaced_tasks.running_on(session.engine, each.id)
        eprint(f"{each.name}: {'going back' if back else 'upgrading'}")
        with activity(f"installing on {each.name}", logged=False):
            warnings = machine.install(file, each.address, login)
        for warning in warnings:
            eprint(f"{each.name}: {warning}")
        if key and each.role != "worker":
            with suppress(ShoalError):  # it did not restart; or it stays locked, which is seen
                machine.unlock(key, each.address, login)

    def report(each: Machine) -> None:
        try:
            lost = replaced_tasks.warning(session.engine, each.id, each.name, ran_before[each.id])
        except ShoalError as error:
            lost = f"WARNING: could not check whether the tasks on {each.name} kept running: {error}"
        if lost:
            eprint(lost)

    run(lambda: _look(session.engine, ids), install, returned=report)
    done = f"back at {version}" if back else "upgraded"
    eprint(f"{done}: {', '.join(each.name for each in plan.machines)}")
    for line in way_back:
        eprint(line)


class Cluster(NamedTuple):
    """This snapshot of the cluster has the machines to upgrade, and any problem of its managers."""

    machines: list[Machine]
    managers: str


def _look(engine: Engine, ids: Collection[str]) -> Cluster:
    """`ids`: the nodes to upgrade; empty for all."""
    listed = machines(engine.get("/nodes"), engine.get("/shoal/overview"))
    wanted = [each for each in listed if not ids or each.id in ids]
    return Cluster(wanted, of_managers(engine.get("/shoal/cluster/health", managers=True)))


def _section(title: str, lines: list[str]) -> list[str]:
    return ["", f"{title}:", *(f"  {line}" for line in lines)] if lines else []


def run(
    look: Callable[[], Cluster],
    install: Callable[[Machine], None],
    *,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
    returned: Callable[[Machine], None] = lambda _: None,
) -> None:
    """Upgrade machine after machine, until all are done or one is unhealthy. `returned` is called for each
    upgraded machine when the cluster is healthy again.

    Raises:
        ShoalError: says which, why, and which ones are left as they were.
    """
    seen = look()
    left = {each.id: each.name for each in seen.machines}
    latest = ""
    awaited: Machine | None = None
    until = clock()  # a cluster that is not well is left alone
    while True:
        step = next_step(seen.machines, seen.managers, left)
        if awaited is not None and not isinstance(step, Wait):
            returned(awaited)
            awaited = None
        if step is None:
            return
        if isinstance(step, Wait):
            if clock() >= until:
                raise ShoalError(_stopped(latest, step.trouble, left.values()))
            sleep(_LOOK_SECONDS)
        else:
            try:
                install(step)
            except ShoalError as error:
                raise ShoalError(_stopped(step.name, str(error), left.values())) from error
            latest, awaited, until = step.name, step, clock() + TIMEOUT_SECONDS
            del left[step.id]
        try:
            seen = look()
        except ShoalError as error:  # this manager is the one that restarts, or a leader is being elected
            seen = Cluster(seen.machines, str(error))


def _stopped(latest: str, trouble: str, left: Collection[str]) -> str:
    what = f"the upgrade has stopped at {latest}" if latest else "nothing was upgraded"
    others = f"\nnot upgraded: {', '.join(left)}" if latest and left else ""
    return f"{what}: {trouble}{others}"
