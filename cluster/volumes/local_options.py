"""Check the options of the volume driver `local`, which are those of mount(8)."""

from collections.abc import Mapping

from cluster.api.support import HONOURED, REFUSE_UNKNOWN, Table, refused
from cluster.errors import InvalidArgument
from cluster.values.quantities import size

_OPTIONS = ("type", "o", "device")
LOCAL_OPTIONS = Table(
    "option of the volume driver local",
    {**dict.fromkeys(_OPTIONS, HONOURED), "size": refused("local volumes have no quota")},
    unknown=REFUSE_UNKNOWN,
)


def check_local_options(options: Mapping[str, str]) -> None:
    """Refuse options that the driver has not, and halves of a mount. Raises InvalidArgument."""
    for name in sorted(options):
        if name == "size":
            try:
                bound = size(options[name])
            except InvalidArgument as error:
                raise InvalidArgument(f"invalid size: '{options[name]}'") from error
            if bound:
                raise InvalidArgument("quota size requested but no quota support: leave the option size out")
        elif LOCAL_OPTIONS.support(name) != HONOURED:
            raise InvalidArgument(f'invalid option: "{name}" (there are {", ".join(_OPTIONS)})')
    if not options:
        return
    for name, needed in (("type", "device"), ("device", "type")):
        if options.get(name) and not options.get(needed) and not _bind(options):
            raise InvalidArgument(f'missing required option: "{needed}"')
    if options.get("o") and not options.get("device"):
        raise InvalidArgument('missing required option: "device"')


def _bind(options: Mapping[str, str]) -> bool:
    flags = options.get("o", "").split(",")
    return bool(options.get("device")) and ("bind" in flags or "rbind" in flags)
