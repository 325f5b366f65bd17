"""Build checks (`docker build --check`) find valid Dockerfile lines that are probably mistakes.

Rules and words: the reference, "Build checks".
"""

import re
from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import NamedTuple

import msgspec

from cluster.errors import InvalidArgument
from worker.build.check_use import CheckContext, Findings, use
from worker.build.syntax.dockerfile import Dockerfile, Instruction, raw_words
from worker.build.syntax.stages import SCRATCH
from worker.images.changes import exec_form

_DIRECTIVE = re.compile(r"#\s*(syntax|escape|check)\s*=\s*(.+?)\s*\Z", re.IGNORECASE)
_ARGUMENT = "BUILDKIT_DOCKERFILE_CHECK"
"""A build's argument that goes before what the file says."""
_SECRET = re.compile(
    r"(?:_|^)(?:apikey|auth|credentials?|key|passw(?:or)?d|pword|secret|token)(?:_|$)", re.IGNORECASE
)
_PUBLIC = re.compile(r"(?:_|^)public(?:_|$)", re.IGNORECASE)
_VARIABLE = re.compile(r"\$\{?([A-Za-z_][A-Za-z0-9_]*)(:?[-+?])?")
_PREDEFINED = re.compile(r"(?:BUILD|TARGET)(?:PLATFORM|OS|ARCH|VARIANT)|TARGETSTAGE")
_ONCE = ("CMD", "ENTRYPOINT", "HEALTHCHECK")
RULES = {
    "ConsistentInstructionCasing": "A file is easier to read when its instructions are all in capitals",
    "CopyIgnoredFile": "The build never gets it",
    "DuplicateStageName": "Only one of two stages of a name can be meant by it",
    "ExposeInvalidFormat": "EXPOSE names a port of the container; docker run -p says where it is published",
    "ExposeProtoCasing": "Protocols are written in small letters",
    "FromAsCasing": "FROM and AS belong together",
    "FromPlatformFlagConstDisallowed": "The image can't be built for another platform",
    "InvalidDefaultArgInFrom": "The file can't be built unless --build-arg gives a value",
    "InvalidDefinitionDescription": "docker build --call=outline shows a comment that begins with the name",
    "JSONArgsRecommended": "A shell is between the program and signals, so that it does not hear docker stop",
    "LegacyKeyValueFormat": "A space between name and value is an old form",
    "MaintainerDeprecated": "LABEL names an author, too, and docker inspect shows it",
    "MultipleInstructionsDisallowed": "Only the last one counts",
    "NoEmptyContinuation": "A command goes on after an empty line, which is easily overlooked",
    "RedundantTargetPlatform": "That is what FROM does anyway",
    "ReservedStageName": "The name means something else already",
    "SecretsUsedInArgOrEnv": "Whoever has the image can read it: use RUN --mount=type=secret",
    "StageNameCasing": "Stages are found by their names in small letters",
    "UndefinedArgInFrom": "Only an ARG before the first FROM gives it a value",
    "UndefinedVar": "It is empty, unless the name is another's with a mistake",
    "WorkdirRelativePath": "Where it is depends on the image below",
}
"""This table gives the reason for each rule."""
_ON_DEMAND = ("CopyIgnoredFile", "InvalidDefinitionDescription")
"""Rules for files that ask for them, by `# check=experimental=…`."""


class Finding(msgspec.Struct, frozen=True):
    """A finding is one violation of a rule."""

    line: int
    rule: str
    what: str

    @property
    def address(self) -> str:
        """Return the URL of the rule's documentation."""
        slug = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "-", self.rule).lower()
        return f"https://docs.docker.com/go/dockerfile/rule/{slug}/"


class CheckOptions(NamedTuple):
    """These options of the Dockerfile or the build select the checks; rule names are lower case."""

    skipped: frozenset[str] = frozenset()
    demanded: frozenset[str] = frozenset()
    fails: bool = False

    def has(self, rule: str) -> bool:
        """Return whether a rule is enabled."""
        names = {"all", rule.lower()}
        return bool(names & self.demanded) if rule in _ON_DEMAND else not names & self.skipped


def check(
    text: str, read: Dockerfile, around: CheckContext | None = None, *, strict: bool = True
) -> list[Finding]:
    """Return the findings by line, except those that `# check=skip=…` names. Raises InvalidArgument if there
    are any and the file has `error=true`, unless `strict` is false."""
    around = around or CheckContext()
    asked = wanted(text, around)
    rules = [*(rule(read) for rule in _CHECKS), use(read, around), _descriptions(text, read)]
    findings = [Finding(*each) for rule in rules for each in rule if asked.has(each[1])]
    findings = sorted(findings, key=lambda each: each.line)
    if findings and strict and asked.fails:
        names = ", ".join(dict.fromkeys(each.rule for each in findings))
        raise InvalidArgument(f"lint violation found for rules: {names}")
    return findings


def wanted(text: str, around: CheckContext) -> CheckOptions:
    """Return the check options, from the build argument or else the `# check=` directive."""
    said = around.arguments.get(_ARGUMENT)
    if said is None:
        said = next((match[2] for match in _directives(text) if match[1].lower() == "check"), "")
    options = {
        name.strip().lower(): value.strip().lower()
        for name, _, value in (part.partition("=") for part in said.split(";"))
    }
    lists = (options.get(name, "").split(",") for name in ("skip", "experimental"))
    skipped, demanded = (frozenset(filter(None, map(str.strip, each))) for each in lists)
    return CheckOptions(skipped, demanded, options.get("error", "") == "true")


def _directives(text: str) -> list[re.Match[str]]:
    """The comments at the top that mean something."""
    return list(filter(None, takewhile(bool, map(_DIRECTIVE.match, text.split("\n")))))


def _written(instruction: Instruction) -> str:
    return instruction.source.split(maxsplit=1)[0]


def _casing(file: Dockerfile) -> Findings:
    names = [(each.line, _written(each)) for each in file.instructions]
    upper = sum(name.isupper() for _, name in names) >= sum(name.islower() for _, name in names)
    for line, name in names:
        if name != (name.upper() if upper else name.lower()):
            most = "uppercase" if upper else "lowercase"
            what = f"Command '{name}' should match the case of the command majority ({most})"
            yield line, "ConsistentInstructionCasing", what


def _each(file: Dockerfile) -> Findings:
    for each in file.instructions:
        if each.gap:
            yield each.gap, "NoEmptyContinuation", "Empty continuation line"
        if each.name == "MAINTAINER":
            what = "Maintainer instruction is deprecated in favor of using label"
            yield each.line, "MaintainerDeprecated", what
        tokens = raw_words(each.text, file.escape)
        if each.name in ("ENV", "LABEL") and tokens and "=" not in tokens[0]:
            what = f'"{each.name} key=value" should be used instead of legacy "{each.name} key value" format'
            yield each.line, "LegacyKeyValueFormat", what
        if each.name in ("ARG", "ENV"):
            keys = [word.partition("=")[0] for word in tokens if "=" in tokens[0] or each.name == "ARG"]
            for key in keys or tokens[:1]:
                if _SECRET.search(key) and not _PUBLIC.search(key):
                    what = f'Do not use ARG or ENV instructions for sensitive data ({each.name} "{key}")'
                    yield each.line, "SecretsUsedInArgOrEnv", what
        if each.name == "EXPOSE":
            for word in tokens:
                port, slash, protocol = word.partition("/")
                if slash and protocol != protocol.lower() and "$" not in protocol:
                    what = f"Defined protocol '{word}' in EXPOSE instruction should be lowercase"
                    yield each.line, "ExposeProtoCasing", what
                if ":" in port and "$" not in port:
                    what = "EXPOSE instruction should not define an IP address or host-port mapping, found"
                    yield each.line, "ExposeInvalidFormat", f"{what} '{word}'"


def _stages(file: Dockerfile) -> Findings:
    names: set[str] = set()
    declared: set[str] = set()
    for each in file.instructions:
        if each.name == "ARG" and not names:
            declared |= {word.partition("=")[0] for word in raw_words(each.text, file.escape)}
        if each.name != "FROM":
            continue
        for variable, otherwise in _VARIABLE.findall(f"{each.text} {each.flag('platform')}"):
            if not otherwise and variable not in declared and not _PREDEFINED.fullmatch(variable):
                yield each.line, "UndefinedArgInFrom", f"FROM argument '{variable}' is not declared"
        tokens = each.text.split()
        name = tokens[2] if len(tokens) == 3 else ""
        platform = each.flag("platform")
        if platform in ("$TARGETPLATFORM", "${TARGETPLATFORM}"):
            what = f"Setting platform to predefined {platform} in FROM is redundant as this is the default"
            yield each.line, "RedundantTargetPlatform", f"{what} behavior"
        elif platform and "$" not in platform and not _names_platform(name, platform):
            what = f'FROM --platform flag should not use constant value "{platform}"'
            yield each.line, "FromPlatformFlagConstDisallowed", what
        names.add("")
        if not name:
            continue
        if name != name.lower():
            yield each.line, "StageNameCasing", f"Stage name '{name}' should be lowercase"
        if (written := _written(each)).isupper() != tokens[1].isupper():
            what = f"'{tokens[1]}' and '{written}' keywords' casing do not match"
            yield each.line, "FromAsCasing", what
        if name.lower() in names:
            what = f'Duplicate stage name "{name}", stage names should be unique'
            yield each.line, "DuplicateStageName", what
        if name.lower() in (SCRATCH, "context"):
            what = f'Stage name should not use the same name as reserved stage "{name}"'
            yield each.line, "ReservedStageName", what
        names.add(name.lower())


def _names_platform(name: str, platform: str) -> bool:
    """A stage that is called by its platform means it."""
    return any(part in name.lower() for part in platform.lower().split("/") if part)


def _within(file: Dockerfile) -> Findings:
    """What depends on the instructions before and after, stage by stage."""
    stage: list[Instruction] = []
    for each in (*file.instructions, None):
        if each is None or each.name == "FROM":
            yield from _within_stage(stage)
            stage = []
        else:
            stage.append(each)


def _within_stage(stage: Sequence[Instruction]) -> Findings:
    has_shell = absolute = False
    for number, each in enumerate(stage):
        if each.name in _ONCE and any(later.name == each.name for later in stage[number + 1 :]):
            what = "instructions should not be used in the same stage because only the last one will be used"
            yield each.line, "MultipleInstructionsDisallowed", f"Multiple {each.name} {what}"
        has_shell = has_shell or each.name == "SHELL"
        if each.name in ("CMD", "ENTRYPOINT") and exec_form(each.text) is None and not has_shell:
            what = "to prevent unintended behavior related to OS signals"
            yield each.line, "JSONArgsRecommended", f"JSON arguments recommended for {each.name} {what}"
        if each.name == "WORKDIR":
            place = each.text.strip("\"'")
            if not absolute and not place.startswith(("/", "$")):
                what = f'Relative workdir "{place}" can have unexpected results if the base image changes'
                yield each.line, "WorkdirRelativePath", what
            absolute = absolute or place.startswith(("/", "$"))


def _descriptions(text: str, file: Dockerfile) -> Findings:
    """Comments right above a stage or an argument, which tell what it is for."""
    lines, first = text.split("\n"), len(_directives(text))
    for each in file.instructions:
        above = lines[each.line - 2].strip() if each.line - 2 >= first else ""
        tokens = each.text.split()
        if each.name == "ARG":
            names = [word.partition("=")[0] for word in raw_words(each.text, file.escape)]
        else:
            names = tokens[2:3] if each.name == "FROM" else []
        if above.startswith("#") and names and above.lstrip("# ").partition(" ")[0] not in names:
            name = names[0] if len(names) == 1 else "<arg_key>"
            what = f"Comment for {each.name} should follow the format: `# {name} <description>`"
            yield each.line, "InvalidDefinitionDescription", what


_CHECKS: tuple[Callable[[Dockerfile], Findings], ...] = (_stages, _casing, _each, _within)
