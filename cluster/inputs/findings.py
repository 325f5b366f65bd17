"""Turns the findings of `rule` into notes, warnings and refusals.

Findings with the same outcome for the same input usually share one message, which lists their services.
"""

import shlex
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from cluster.api.deployments import Refusal
from cluster.api.stacks.inputs import ALLOW_UNSET, DROP_INPUT, InputVerdict
from cluster.inputs.dropping import for_services, path_in_checkout
from cluster.objects.stacks.inputs import EVERYTHING, Input, InputKind

_NAMED = 5
_SINGLE_FILES = 3
"""Advice names at most this many single files of a bind-mounted folder. With more, it names the folder."""


class Outcome(Enum):
    """What a deployment does about the keys of an input that is missing or out of date."""

    KEPT = auto()
    DEFAULTED = auto()
    """The variable is unset, so its default applies again. The plan shows the changed field."""
    UNDONE = auto()
    """The keys are not brought back, as only an earlier release had them.

    The service already runs without them.
    """
    WITHHELD = auto()
    """A value stored with `shoal env` has been used for a secret, so it is not passed as a plain variable."""
    DROPPED = auto()
    """The deployment continues without the input's values, and warns."""
    OLDER = auto()
    """The file is present, but was modified earlier than the copy that was last deployed."""
    RETURNS = auto()
    """The file is present, but brings back content that a later release had replaced."""
    STOPS = auto()
    NEEDED = auto()
    """The input is required, and no deployed value can replace it, so the deployment is refused."""


class Finding(NamedTuple):
    """The `outcome` for some `keys` of one service, whose `input` is missing or out of date."""

    outcome: Outcome
    input: Input
    service: str
    keys: Sequence[str] = ()


def _by_input(findings: Sequence[Finding], *outcomes: Outcome) -> list[list[Finding]]:
    groups: dict[tuple[Outcome, InputKind, str, frozenset[str]], list[Finding]] = {}
    for each in findings:
        if each.outcome in outcomes:
            # Services share a sentence about what they keep only if it is true of each.
            kept = frozenset(each.keys if each.outcome is Outcome.KEPT else ())
            groups.setdefault((each.outcome, each.input.kind, each.input.name, kept), []).append(each)
    return list(groups.values())


def _by_argument(group: Sequence[Finding]) -> dict[str, list[Finding]]:
    """Return {suggested `--drop-input` argument: findings} for the findings about one input.

    The argument is normally the input's name. If only a few files of a bind mount are affected, each file
    gets an argument of its own.
    """
    given = group[0].input
    by_file: dict[str, list[Finding]] = {}
    for each in group if given.kind is InputKind.BIND else ():
        for key in each.keys:
            by_file.setdefault(path_in_checkout(each.input, key), []).append(each._replace(keys=[key]))
    return by_file if 0 < len(by_file) <= _SINGLE_FILES else {given.name: list(group)}


def verdict_of(
    findings: Sequence[Finding], kept_objects: Iterable[str], unmatched: Iterable[str]
) -> InputVerdict:
    """Return the notes and warnings for the findings that do not refuse the deployment.

    `kept_objects` names the deployed secrets and configs that stand in for bind-mounted files missing on the
    client. `unmatched` are the arguments of `--drop-input` that name no input; each gets a warning.
    """
    noted = _by_input(findings, Outcome.KEPT, Outcome.DEFAULTED, Outcome.UNDONE, Outcome.WITHHELD)
    ignored = [
        f"{DROP_INPUT}={each} has no effect: no service uses a file, folder or variable of that name"
        for each in unmatched
    ]
    older = {each.input.name for each in findings if each.outcome is Outcome.OLDER}
    warned = _by_input(findings, Outcome.DROPPED, Outcome.OLDER)
    warned += [group for group in _by_input(findings, Outcome.RETURNS) if group[0].input.name not in older]
    return InputVerdict(
        notes=list(map(_sentence, noted)),
        warnings=[*map(_sentence, warned), *ignored],
        kept_objects=sorted(kept_objects),
        kept_notes=list(map(_sentence, _by_input(findings, Outcome.KEPT))),
    )


def refusals_of(findings: Sequence[Finding], env_set: str) -> list[Refusal]:
    """Return a refusal for each missing input that stops a deployment; empty if the deployment may go on.

    `env_set` is the command that the advice suggests for storing a variable in the cluster.
    """
    refusals = []
    partly_kept = {each.input.name for each in findings if each.outcome is Outcome.KEPT}
    named_groups: list[tuple[str, list[Finding]]] = []
    for group in _by_input(findings, Outcome.STOPS, Outcome.NEEDED):
        name = group[0].input.name
        named_groups += [(name, group)] if name in partly_kept else _by_argument(group).items()
    for name, group in named_groups:
        given = group[0].input
        advice = "Add it here, or deploy from a checkout that has it"
        services = [each.service for each in group]
        argument = for_services(given, services) if given.name in partly_kept else name
        flag = f"{DROP_INPUT}={argument}" if group[0].outcome is Outcome.STOPS else ""
        if given.kind is InputKind.VARIABLE:
            advice, flag = (
                f"Set it here, or for every checkout with `{env_set} {given.name}=VALUE`",
                ALLOW_UNSET,
            )
        message = f"{_sentence(group)}. {advice}"
        refusals.append(Refusal(kind="input", name=name, message=message, flag=flag))
    return refusals


def listed(names: Iterable[str]) -> str:
    """Return the first five sorted names, joined by commas, with "and N more" if there are others."""
    unique = sorted(set(names))
    more = f" and {len(unique) - _NAMED} more" if len(unique) > _NAMED else ""
    return ", ".join(unique[:_NAMED]) + more


def _sentence(group: Sequence[Finding]) -> str:
    outcome, given = group[0].outcome, group[0].input
    services = listed(each.service for each in group)
    keys = listed("the settings" if key == EVERYTHING else key for each in group for key in each.keys)
    absence = given.absence or f"{given.name} is missing or incomplete here"
    if given.kind is InputKind.ENV_FILE and not (given.missing or given.absence):
        absence = f"{given.name} lacks lines here that another checkout has deployed or brought back"
    if outcome is Outcome.WITHHELD:
        text = (
            f"`env_file` omits the stored variables that have been used for secrets: {keys}. "
            "A service that needs one as a plain variable must name it under `environment`"
        )
    elif outcome is Outcome.UNDONE:
        text = f"{absence}. Only an earlier release of {services} had {keys}, which will not be restored"
    elif outcome is Outcome.RETURNS:
        text = (
            f"{given.name} sets {keys} of {services} back to what an earlier release had. "
            "If your copy is out of date, get the newer copy from the checkout that changed it"
        )
    elif outcome is Outcome.OLDER and given.kind is InputKind.ENV_FILE:
        text = (
            f"this env file is older here than a copy that was deployed, so {keys} of {services} may "
            "return to earlier values. Get the newer copy from the checkout that has it"
        )
    elif outcome is Outcome.OLDER:
        text = (
            f"{given.name} is older here than the copy that was last deployed, so "
            f"{given.target.replace(':', ' ')} may return to an earlier content. "
            "To keep the current content, deploy from a checkout without the file"
        )
    elif given.kind is InputKind.VARIABLE:
        absence = given.absence or f"the variable {given.name} is not set"
        text = f"{absence}, which changes {keys} of {services}"
    elif outcome is Outcome.NEEDED:
        absence = given.absence or f"{given.name} is missing here"
        text = f"{absence}, and nothing deployed can stand in for it in {services}"
    elif given.kind is InputKind.CONTENT:
        text = f"{given.name} is missing here, so {given.target.replace(':', ' ')} keeps its current content"
    elif outcome is Outcome.KEPT:
        text = f"{absence}. These settings of {services} keep their current values: {keys}"
        flags = " ".join(f"{DROP_INPUT}={shlex.quote(each)}" for each in _by_argument(group))
        text += f". To remove them, add {flags}" if given.optional else ""
    else:
        text = f"{absence}, which changes {keys} of {services}"
    return f"{given.place}: {text}" if given.place else text
