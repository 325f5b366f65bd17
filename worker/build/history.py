"""Phrases and dates the entries of `docker history`, as BuildKit does."""

import json
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.values.quantities import duration_text
from worker.build.state import State
from worker.build.syntax.dockerfile import Instruction
from worker.images.changes import Expander, exec_form, ports
from worker.images.oci.config import ImageConfig

EPOCH = "SOURCE_DATE_EPOCH"
_MAX_EPOCH = 253402300799
"""RFC 3339 ends with the year 9999."""


def epoch(*arguments: Mapping[str, str | None]) -> int | None:
    """Return SOURCE_DATE_EPOCH from the first arguments that have it, or None. Raises InvalidArgument."""
    text = next((each[EPOCH] for each in arguments if EPOCH in each), None)
    if not text:
        return None
    if not re.fullmatch("[0-9]{1,12}", text) or int(text) > _MAX_EPOCH:
        raise InvalidArgument(f"invalid {EPOCH}: {text}: write the seconds since 1970")
    return int(text)


def dated(config: ImageConfig, inherited: int, seconds: int) -> ImageConfig:
    """Return the configuration with this date on the image and on all but its `inherited` history entries."""
    date = datetime.fromtimestamp(seconds, UTC).isoformat().replace("+00:00", "Z")
    own = (replace(entry, created=date) for entry in config.history[inherited:])
    return replace(config, created=date, history=(*config.history[:inherited], *own))


def of_setting(instruction: Instruction, after: ImageConfig, expander: Expander) -> str:
    """Return the history text of an instruction that changes only the configuration."""
    name, text = instruction.name, instruction.text
    match name:
        case "ENV" | "LABEL":
            said = " ".join(f"{key}={value}" for key, value in expander.pairs(text).items())
        case "CMD":
            said = _quoted(after.cmd)
        case "ENTRYPOINT":
            said = _quoted(after.entrypoint)
        case "SHELL":
            said = _listed(after.shell)
        case "EXPOSE":
            said = _listed(
                ports(port for word in sorted(text.split()) for port in expander.one(word).split())
            )
        case "VOLUME":
            said = _listed(exec_form(text) or expander.split(text))
        case "HEALTHCHECK" if after.healthcheck is not None:
            check = after.healthcheck
            times = [
                f"{title}:{duration_text(value)}"
                for title, value in (
                    ("Interval", check.interval),
                    ("Timeout", check.timeout),
                    ("StartPeriod", check.start_period),
                    ("StartInterval", check.start_interval),
                )
            ]
            said = f"{{Test:{_listed(check.test or ())} {' '.join(times)} Retries:{check.retries}}}"
        case _:
            said = expander.one(text)
    return f"{name} {said}"


def of_command(state: State, command: Iterable[str]) -> str:
    """Return the history text of a RUN, with the build arguments that it sees."""
    seen = [f"{name}={state.variables.get(name, '')}" for name in state.arguments]
    return " ".join(("RUN", *((f"|{len(seen)}", *seen) if seen else ()), *command, "# buildkit"))


def _listed(items: Iterable[str]) -> str:
    return f"[{' '.join(items)}]"


def _quoted(items: Iterable[str]) -> str:
    return _listed(json.dumps(word, ensure_ascii=False) for word in items)
