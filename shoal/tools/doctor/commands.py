"""`shoal doctor` checks this machine or the whole cluster, and prints the findings."""

from dataclasses import asdict

import click
import msgspec

from cluster.errors import ShoalError, Unavailable
from cluster.protocol.diagnosis import HUNG_SECONDS, ClusterDiagnosis, NodeDiagnosis, NodeFinding
from cluster.seams import MILLISECOND
from shoal import needs
from shoal.cli import systems
from shoal.cli.forms import flag
from shoal.cli.output import activity, print_json, print_line, print_marked, table
from shoal.cli.session import Session, format_option, pass_session
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine, Json
from shoal.tools.doctor import cluster
from shoal.tools.doctor.findings import Finding, Level, fit

_SIGNS = {Level.OK: ("✔", "green"), Level.NOTE: ("!", "yellow"), Level.MISSING: ("✘", "red")}
_ANSWERS = {"full": "yes", "part": "in part", "silent": "no", "away": "not connected", "old": "not asked"}


def _show(level: Level, what: str, cost: str, remedy: str) -> None:
    sign, colour = _SIGNS[level]
    print_marked("  ", sign, f" {what}", colour=colour)
    if cost:
        print_line(f"      costs: {cost}")
    if remedy:
        print_line(f"      to do: {remedy}")


@click.command()
@format_option
@flag("-v --verbose", "Also show the checks that passed")
@flag("--cluster whole", "Check every node, and the connections between them")
@pass_session
def doctor(session: Session, form: str, verbose: bool, whole: bool) -> int:
    """Check what this machine lacks to run Shoal, and say how to get it.

    The exit code is 1 if this machine does not meet a requirement of Shoal. With --cluster, it is 1 if any
    node is unreachable or does not meet a requirement.
    """
    if whole:
        return _of_cluster(session, form, verbose=verbose)
    if not systems.is_linux():
        raise systems.refusal("shoal doctor without --cluster")
    from shoal.tools.doctor.checks import examine
    from shoal.tools.doctor.inspection import look

    with activity("trying what Shoal needs of this machine"):
        machine = look()
    findings = [*examine(machine), *_of_shoald(machine.shoald)]
    areas = list(dict.fromkeys(finding.area for finding in findings))
    findings.sort(key=lambda finding: areas.index(finding.area))
    if form == "json":
        print_json({"Fit": fit(findings), "Findings": [asdict(finding) for finding in findings]})
    else:
        _show_machine(findings, tried=machine.may_try, verbose=verbose)
        lacking = [need for need in machine.missing if need.level is needs.Level.REQUIRED]
        if len(lacking) > 1 and (command := needs.install_command(lacking, machine.packages)):
            print_line(f"All packages that it needs: `{command}`")
    return 0 if fit(findings) else 1


def _of_shoald(path: str) -> list[Finding]:
    """What only shoald knows of this machine; nothing where it does not run."""
    if not path:
        return []
    try:
        told = Engine(f"unix://{path}", timeout=5).get("/shoal/node/findings")
    except ShoalError:
        return []
    return [
        Finding(each.area, each.subject, Level(each.level), each.detail, each.cost, each.remedy)
        for each in msgspec.convert(told, list[NodeFinding])
    ]


def _show_machine(findings: list[Finding], *, tried: bool, verbose: bool) -> None:
    area = ""
    for finding in findings:
        if finding.level is Level.OK and not verbose:
            continue
        if finding.area != area:
            area = finding.area
            print_marked("", area)
        _show(finding.level, f"{finding.subject:<18}{finding.detail}", finding.cost, finding.remedy)
    counts = {level: sum(finding.level is level for finding in findings) for level in Level}
    verdict = (
        "This machine can run Shoal" if tried else "Nothing seen, without trying, keeps it from running Shoal"
    )
    if not fit(findings):
        verdict = "This machine can't run Shoal yet"
    passed, notes, missing = (counts[level] for level in Level)
    print_line(
        f"{verdict}: {passed} checks passed, {notes} note{'s' if notes != 1 else ''}, {missing} missing."
    )


def _of_cluster(session: Session, form: str, *, verbose: bool) -> int:
    with activity("asking every node, for up to half a minute"):
        told = _ask(session)
    diagnosis = msgspec.convert(told, ClusterDiagnosis)
    problems = cluster.judge(diagnosis)
    well = all(problem.level is not Level.MISSING for problem in problems)
    if form == "json":
        print_json({"Fit": well, "Problems": [asdict(problem) for problem in problems], **told})
    else:
        _show_cluster(diagnosis, problems, verbose=verbose)
    return 0 if well else 1


def _ask(session: Session) -> Json:
    """The nodes' answers; once more if another manager takes over meanwhile."""
    again = True
    while True:
        try:
            answer: Json = session.engine.request("GET", "/shoal/cluster/diagnosis", timeout=2 * HUNG_SECONDS)
        except EngineError as error:
            if error.status != Unavailable.status or not again:
                raise
            again = False
        else:
            return answer


def _show_cluster(diagnosis: ClusterDiagnosis, problems: list[cluster.Problem], *, verbose: bool) -> None:
    concerned = {name for problem in problems if problem.level is Level.MISSING for name in problem.nodes}
    shown = [node for node in diagnosis.nodes if verbose or (node.hostname or node.id) in concerned]
    if shown:
        header = ("NODE", "ADDRESS", "ANSWERS", "HEARS", "CLOCK", "TO DO")
        table(header, [_row(node, diagnosis, problems) for node in shown])
    if rest := len(diagnosis.nodes) - len(shown):
        print_line(f"{rest} {'more ' if shown else ''}node{'s' if rest > 1 else ''}: nothing serious")
    for number, problem in enumerate(problems, 1):
        serious = problem.level is Level.MISSING
        print_line("")
        print_marked(f"{number}. ", cluster.names(problem.nodes))
        _show(problem.level, problem.what, problem.cost if serious or verbose else "", problem.remedy)
    ways, every = cluster.tried(diagnosis)
    print_line("", f"{ways} of {every} paths between nodes were probed.")
    if diagnosis.only:
        print_line(
            "This node is a worker: a manager's `shoal doctor --cluster` probes the others' paths, too."
        )


def _row(
    node: NodeDiagnosis, diagnosis: ClusterDiagnosis, problems: list[cluster.Problem]
) -> tuple[str, ...]:
    name, report = node.hostname or node.id, node.report
    senders = sum(node.id in other.asked for other in diagnosis.nodes)
    clock = f"{node.clock / MILLISECOND:+.0f} ms" if node.clock is not None else ""
    numbers = [str(number) for number, problem in enumerate(problems, 1) if name in problem.nodes]
    heard = f"{len(report.heard)} of {senders}" if report is not None else ""
    return name, node.address, _ANSWERS[node.answer], heard, clock, ", ".join(numbers)
