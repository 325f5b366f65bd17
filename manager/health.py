"""The cluster's health follows from what each manager reports of itself. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Literal

import msgspec

from cluster.api.problems import ProblemRow, problem_rows
from cluster.seams import MILLISECOND, SECOND
from cluster.values.problem import Area, Kind, Level, Problem
from manager.guidance import SET_CLOCK, force_command, skew_text

LAGS = 1000
"""Entries behind the leader, from which on a manager counts as lagging."""
LAGS_FOR = 10 * SECOND
"""A manager that had all writes less long ago only trails a burst of them."""
SLOW_SYNC = 250 * MILLISECOND
"""A disk whose syncs take so long (p99) is near the time after which followers elect another leader."""
SLOW_MINUTES = 5
"""A disk is slow if its syncs were in so many of the last ten minutes."""
LITTLE_ROOM = 1 << 30
"""Bytes: a log, a snapshot and the next one need some hundred MB."""
EXPIRES_SOON = 3 * 24 * 3600 * SECOND
"""Certificates are renewed half-way through their lifetime, so one that gets so old could not be."""
FREQUENT_ELECTIONS = 6
"""So many within five minutes are a problem; a reboot of all managers in turn causes fewer."""

Role = Literal["leader", "follower", "learner", "left-behind", "unreachable"]
Status = Literal["healthy", "degraded", "danger"]

_of_quorum = partial(Kind, noun="cluster", area=Area.QUORUM, level=Level.CRITICAL)
_OUTAGE_HOLD = 90 * SECOND
"""This outlasts a restart, and the time that a new leader takes to count a lost node as down."""
_of_manager = partial(Kind, noun="manager", area=Area.QUORUM, level=Level.WARNING, hold=_OUTAGE_HOLD)
_of_measurement = partial(_of_manager, hold=180 * SECOND)

NO_QUORUM = _of_quorum(
    "no-quorum",
    meaning="Too few managers answer, so nothing can be changed.",
    cure="Bring managers back. Only if they are gone for good, force a new cluster.",
    ended="The managers have a quorum and a leader again.",
)
NO_WRITES = _of_quorum(
    "no-writes",
    meaning="The leader can't store anything, as on a full disk.",
    cure="Fix the cause on the leader. `shoal node ls` shows which manager is the leader.",
    ended="The cluster takes changes again.",
)
_FREE_SPACE = (
    "`docker system df --verbose` on the manager shows what fills the disk. Stop the service that "
    "is filling it with "
    "`shoal service scale NAME=0`. Then delete files, or a stack and its data with "
    "`shoal stack rm --volumes NAME`, or enlarge the disk."
)
AT_RISK = _of_quorum(
    "quorum-at-risk",
    meaning="Managers are missing, and one more failure would stop all changes.",
    cure="Start the managers that `shoal node ls` shows as down, or demote them and promote other nodes.",
    ended="The quorum is no longer at risk.",
    hold=_OUTAGE_HOLD,
)
ELECTIONS = _of_quorum(
    "frequent-elections",
    level=Level.WARNING,
    meaning="The managers have elected six leaders within five minutes.",
    cure="Take load off the managers, or raise `election-timeout`.",
    ended="The managers keep their leader again.",
)
UNREACHABLE = _of_manager(
    "manager-unreachable",
    level=Level.CRITICAL,
    meaning="A manager does not answer. If its node is down, this is part of that problem.",
    cure="Start its shoald or repair its network. If it is gone for good, demote and remove it.",
    ended="Manager {subject} answers again.",
)
TOO_OLD = _of_manager(
    "manager-too-old",
    level=Level.CRITICAL,
    meaning="A manager runs a version of Shoal that is too old for the cluster's format.",
    cure="Upgrade Shoal on it.",
    ended="Manager {subject} takes part again.",
)
LEFT_BEHIND = _of_manager(
    "manager-left-behind",
    level=Level.CRITICAL,
    meaning="A manager is running but is excluded from the cluster, for example after "
    "`--force-new-cluster` on another manager.",
    cure="Make that node leave the cluster, then join it again.",
    ended="Manager {subject} takes part again.",
)
FOLLOWER_NO_WRITES = _of_manager(
    "manager-no-writes",
    level=Level.CRITICAL,
    meaning="A follower can't store anything, as on a full disk.",
    cure="Free up disk space on that manager.",
    ended="Manager {subject} takes writes again.",
)
LAG = _of_measurement(
    "manager-lags",
    meaning=f"A manager lacks over {LAGS:,} entries of the log, and has not caught up for "
    f"{LAGS_FOR // SECOND} s.",
    cure="Check that manager's disk, load and network connection.",
    ended="Manager {subject} has caught up.",
)
SLOW_DISK = _of_measurement(
    "manager-slow-disk",
    meaning=f"A manager's disk took over {SLOW_SYNC // MILLISECOND} ms to make writes durable (p99), in "
    f"{SLOW_MINUTES} of the last 10 minutes.",
    cure="Put /var/lib/shoal on a faster disk, or find out what else writes to it.",
    ended="The disk of manager {subject} is no longer slow.",
)
NO_ROOM = _of_manager(
    "manager-little-room",
    meaning="A manager has less than 1 GiB left for the cluster's state.",
    cure="Free up disk space on that manager.",
    ended="Manager {subject} has room for the cluster's state again.",
)
CERTIFICATE = _of_manager(
    "manager-certificate",
    meaning="A manager uses a certificate that expires within three days, and was not renewed.",
    cure="Run `journalctl -u shoald` on that manager to see the cause.",
    ended="Manager {subject} has a good certificate again.",
)
WRONG_ADDRESS = _of_manager(
    "manager-wrong-address",
    meaning="A manager's address has changed, but the other managers still use its previous address.",
    cure="The manager keeps announcing its new address. If the problem persists, demote the manager and "
    "promote it again.",
    ended="The other managers now use the current address of manager {subject}.",
)


class ManagerHealth(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A manager reports this of itself; for a silent one it holds only what the others know. Durations in
    ns."""

    id: str = msgspec.field(name="ID")
    hostname: str = ""
    address: str = ""
    """At which the members know it."""
    role: Role = "unreachable"
    term: int = 0
    leader: str = ""
    """The node id of the leader that it follows, or is."""
    last_contact: int | None = None
    """Since the leader and it heard of each other; None when that is not known."""
    lag: int = 0
    """Entries of the log that it lacks, compared with the furthest."""
    last_index: int = 0
    applied_index: int = 0
    snapshot_index: int = 0
    snapshot_age: int | None = None
    journal_bytes: int = 0
    free_bytes: int = 0
    sync_p50: int = 0
    sync_p99: int = 0
    certificate_expires: int = 0
    """Unix time, ns."""
    advertised: str = ""
    """Its own address as it knows it."""
    problem: str = ""
    """Why it could not be asked or takes no part; or what else it suffers from."""
    too_old: str = ""
    """It runs this release, which is too old for the cluster's format."""
    elections: int = 0
    """It has seen so many in the last five minutes, without planned changes of leader."""
    election_timeout: int = 0
    """It waits for at least this long for a silent leader."""
    slowness: str = ""
    """Which manager or link it has found slow in that time."""
    age: int | None = None
    """It had every acknowledged write so long ago; None when that is not known."""
    slow_minutes: int = 0
    """Its syncs were slow in so many of the last ten minutes."""
    clock_skew: int = 0
    """It can't be asked, and its clock is so far ahead of the asking manager's; negative if behind."""
    reported_outage: int = 0
    """It has just notified the channels of a lost quorum, which lasted so long."""


class Quorum(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The quorum counts the managers that exist, that are needed, and that may be lost."""

    managers: int
    needed: int
    answering: int
    may_fail: int
    """So many more may fail before writes stop; -1 when they have stopped."""


class ClusterHealth(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """This is the response of GET /shoal/cluster/health. `problems` says in a sentence each what to do;
    `advice` is no alarm."""

    status: Status
    leader: str
    quorum: Quorum
    managers: Sequence[ManagerHealth]
    problems: Sequence[str]
    advice: Sequence[str]
    problem_details: Sequence[ProblemRow] = ()
    """Each of `problems` has its fields at the same place here."""


def judge(own: str, members: Mapping[str, str], reports: Iterable[ManagerHealth], now: int) -> ClusterHealth:
    """Judge the cluster's health. members: the voters' addresses by node id. reports: an answer, or none, of
    each manager; `own` is the one that asked them. now: Unix time, ns."""
    answers = list(reports)
    furthest = max((manager.last_index for manager in answers), default=0)
    behind = [
        msgspec.structs.replace(m, lag=furthest - m.last_index) if m.role != "unreachable" else m
        for m in answers
    ]
    managers = sorted(behind, key=lambda manager: (manager.hostname, manager.id))
    taking_part = [m for m in managers if m.role in ("leader", "follower") and m.id in members]
    needed = len(members) // 2 + 1
    leader = next((m.id for m in taking_part if m.role == "leader"), "")
    works = bool(leader) and len(taking_part) >= needed
    quorum = Quorum(
        managers=len(members),
        needed=needed,
        answering=len(taking_part),
        may_fail=len(taking_part) - needed if works else -1,
    )
    problems = list(manager_problems(managers, quorum, now))
    if not works:
        problems.insert(0, _no_quorum(own, managers, members, quorum))
    writing = [m.id for m in taking_part if not m.problem]
    danger = not works or _last_chance(quorum) or leader not in writing or len(writing) < needed
    health = ClusterHealth(
        status="danger" if danger else "healthy",
        leader=leader,
        quorum=quorum,
        managers=managers,
        problems=[],
        advice=_advice(len(members)),
    )
    return listing(health, problem_rows(each._replace(since=now) for each in problems))


def listing(health: ClusterHealth, problems: Iterable[ProblemRow]) -> ClusterHealth:
    """Return the health with these problems in the place of its own. Planned work is left out."""
    rows = [each for each in problems if each.severity is not Level.INFO]
    status = "danger" if health.status == "danger" else "degraded" if rows else "healthy"
    return msgspec.structs.replace(health, status=status, problems=list(map(str, rows)), problem_details=rows)


def with_problems(health: ClusterHealth, problems: Sequence[str]) -> ClusterHealth:
    """Add problems that are not the managers': they make a healthy cluster a degraded one."""
    status = "degraded" if problems and health.status == "healthy" else health.status
    return msgspec.structs.replace(health, status=status, problems=[*health.problems, *problems])


def named(manager: ManagerHealth) -> str:
    """Return a manager's name for messages."""
    return manager.hostname or manager.id


def manager_problems(managers: Sequence[ManagerHealth], quorum: Quorum, now: int) -> Iterator[Problem]:
    """Yield the problems that the managers' reports show, but for a lost quorum. `now`: Unix time in ns."""
    for manager in managers:
        yield from _of_report(manager, quorum, now)
    yield from frequent_elections(managers)
    if _last_chance(quorum):
        missing = (each.id for each in managers if each.role in ("unreachable", "left-behind"))
        yield at_risk(quorum.answering, quorum.managers, next(missing, ""))


def at_risk(left: int, managers: int, missing: str) -> Problem:
    """Return the problem that no further manager may fail. It is an effect of the loss of node `missing`."""
    text = f"{left} of {managers} managers are left: if one more fails, the cluster cannot accept changes."
    problem = Problem("managers", text, AT_RISK.cure, kind=AT_RISK, subject="managers")
    return problem._replace(nodes=(missing,), part_of=f"manager/{missing}")


def no_writes(reason: str, alone: bool = False) -> Problem:
    """Return the problem that the leader can't store anything. `alone`: it is the only manager."""
    if alone:
        text = (
            f"Nothing can be changed at present, except for stopping, scaling down or removing services: "
            f"{reason.rstrip('.')}."
        )
        return Problem("no-writes", text, _FREE_SPACE, kind=NO_WRITES, subject="managers")
    text = f"Nothing can be changed at present: {reason.rstrip('.')}."
    return Problem("no-writes", text, NO_WRITES.cure, kind=NO_WRITES, subject="managers")


def frequent_elections(managers: Sequence[ManagerHealth]) -> Iterator[Problem]:
    """Yield the problem, with its cause, if these managers have seen too many elections."""
    count = max((each.elections for each in managers), default=0)
    if count < FREQUENT_ELECTIONS:
        return
    if causes := "; ".join(each.slowness for each in managers if each.slowness):
        timeout = max(each.election_timeout for each in managers)
        advice = (
            "Take load off the managers (`shoal node update --availability drain`), give them faster disks "
            "or links, or raise `election-timeout` in their daemon.json above that time and restart shoald; "
            f"it is {timeout / SECOND:.2g} s now."
        )
    else:
        causes = "leaders stop or lose their connections"
        advice = "Run `journalctl -u shoald` on the managers for the cause, and check their network."
    text = f"The managers have elected a leader {count} times in 5 minutes, and each election delays all work"
    yield Problem("elections", f"{text}: {causes}.", advice, kind=ELECTIONS, subject="managers")


def _last_chance(quorum: Quorum) -> bool:
    return quorum.may_fail == 0 and quorum.answering < quorum.managers


def _no_quorum(
    own: str, managers: Sequence[ManagerHealth], members: Mapping[str, str], quorum: Quorum
) -> Problem:
    problem = partial(Problem, "quorum", kind=NO_QUORUM, subject="managers")
    if quorum.answering >= quorum.needed:
        return problem(
            "Enough managers answer and none leads: an election is under way.", "Look again in a second."
        )
    silent = [f"{named(m)} ({m.address})" for m in managers if m.role == "unreachable"]
    command = force_command(members[own]) if own in members else "docker swarm init --force-new-cluster"
    working = (
        f"{quorum.answering} of {quorum.managers} managers {'is' if quorum.answering == 1 else 'are'} working"
    )
    text = f"No quorum: only {working}, and {quorum.needed} are needed to change anything."
    if any(each.clock_skew for each in managers):
        return problem(text, f"The managers' clocks differ: {SET_CLOCK}.")
    return problem(
        text,
        f"Bring {quorum.needed - quorum.answering} of {', '.join(silent) or 'the others'} back. Only "
        f"if they are gone for good, run on the manager that is to survive: {command}",
    )


def _of(manager: ManagerHealth, kind: Kind, text: str, advice: str = "") -> Problem:
    """The ways of taking no part share a key, as one turns into another."""
    absent = kind in (UNREACHABLE, TOO_OLD, LEFT_BEHIND)
    return Problem(
        f"{'manager' if absent else kind.name}/{manager.id}",
        f"{text.rstrip('.')}.",
        advice or kind.cure,
        kind=kind,
        subject=named(manager),
        subject_id=manager.id,
        nodes=(manager.id,),
    )


def _of_report(manager: ManagerHealth, quorum: Quorum, now: int) -> Iterator[Problem]:
    name, problem, works = named(manager), partial(_of, manager), quorum.may_fail >= 0
    silent = f"Manager {name} ({manager.address}) does not answer"
    if manager.role == "unreachable" and manager.too_old:
        why = f"it runs Shoal {manager.too_old}, which is too old for this cluster"
        yield problem(TOO_OLD, f"{silent}: {why}", f"Upgrade Shoal on {name}.")
    elif manager.clock_skew:
        why = f"its clock is {skew_text(manager.clock_skew)} that of the manager that asks"
        yield problem(
            UNREACHABLE, f"{silent}: {why}", f"Their certificates need the right time: {SET_CLOCK}."
        )
    elif manager.role == "unreachable":
        gone = (  # by id, as its replacement may have joined under the same hostname
            f" If it is gone for good: docker node demote {manager.id}, docker node rm --force {manager.id}, "
            "then join another manager."
        )
        advice = f"Start its shoald or repair its network.{gone if works else ''}"
        yield problem(UNREACHABLE, f"{silent} ({manager.problem})", advice)
    elif manager.role == "left-behind":
        yield problem(LEFT_BEHIND, f"Manager {name} is excluded from the cluster: {manager.problem}")
    elif manager.problem and manager.role == "leader":
        yield no_writes(f"manager {name} cannot store changes: {manager.problem}", quorum.managers == 1)
    elif manager.problem and manager.role == "follower":
        yield problem(FOLLOWER_NO_WRITES, f"Manager {name} cannot store changes: {manager.problem}")
    elif manager.certificate_expires:  # or else it is only known to take part
        yield from _of_measurements(manager, now)


def _of_measurements(manager: ManagerHealth, now: int) -> Iterator[Problem]:
    name, problem, votes = named(manager), partial(_of, manager), manager.role != "learner"
    if manager.role == "follower" and manager.lag > LAGS and (manager.age is None or manager.age > LAGS_FOR):
        yield problem(LAG, f"Manager {name} is {manager.lag} entries behind the leader's Raft log")
    if manager.slow_minutes >= SLOW_MINUTES:
        took, often = SLOW_SYNC // MILLISECOND, f"in {manager.slow_minutes} of the last 10 minutes"
        yield problem(
            SLOW_DISK, f"The disk of {name} takes over {took} ms to make a write durable (p99), {often}"
        )
    if manager.free_bytes < LITTLE_ROOM:
        text = f"Manager {name} has {manager.free_bytes >> 20} MiB of disk space left for the cluster's state"
        yield problem(NO_ROOM, text)._replace(part_of=f"disk/{manager.id}")
    if (left := manager.certificate_expires - now) < EXPIRES_SOON:
        when = f"expires in {left // (3600 * SECOND)} h" if left > 0 else "has expired"
        text = f"The certificate of manager {name} {when} and was not renewed"
        yield problem(CERTIFICATE, text)._replace(part_of="root-ca")
    if manager.advertised != manager.address and votes:
        text = f"Manager {name} moved to {manager.advertised}, but other managers still use {manager.address}"
        yield problem(WRONG_ADDRESS, text)


def _advice(members: int) -> list[str]:
    if members == 1:
        return [
            "one manager: if it fails, nothing can be changed until it is back; three stand the loss of one"
        ]
    if members % 2 == 0:
        return [f"{members} managers stand no more failures than {members - 1} would: have an odd number"]
    return []
