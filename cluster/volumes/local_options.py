"""Check the options of the volume driver `local`, which are those of mount(8)."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.support import HONOURED, REFUSE_UNKNOWN, Table, refused
from cluster.errors import InvalidArgument
from cluster.spec import DriverConfig, Mount, VolumeOptions
from cluster.values.quantities import size
from cluster.values.stack_label import AS_MOUNTED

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
        if options.get(name) and not options.get(needed) and not is_bind(options):
            raise InvalidArgument(f'missing required option: "{needed}"')
    if options.get("o") and not options.get("device"):
        raise InvalidArgument('missing required option: "device"')


def is_local_device(options: Mapping[str, str]) -> bool:
    """Return whether a volume's options mount a folder or a block device of the node."""
    device = options.get("device", "")
    if is_bind(options):
        return device.startswith("/")
    return device.startswith("/dev/") and options.get("type") not in ("tmpfs", "ramfs")


def is_bind(options: Mapping[str, str]) -> bool:
    """Return whether a volume's options bind the folder that `device` names."""
    flags = options.get("o", "").split(",")
    return bool(options.get("device")) and ("bind" in flags or "rbind" in flags)


class LocalSettings(NamedTuple):
    """A mount asks for a volume with these labels and options. A folder of the node has no options."""

    labels: dict[str, str]
    options: dict[str, str]


def local_settings(mount: Mount) -> LocalSettings | None:
    """Return what a mount says of its named volume of the driver `local`; None for any other mount."""
    volume = mount.volume_options or VolumeOptions()
    driver = volume.driver_config or DriverConfig()
    if mount.type not in ("volume", "") or not mount.source or driver.name not in ("", "local"):
        return None
    options = driver.options or {}
    return LocalSettings(volume.labels or {}, options if options.get("device") else {})


def with_mark(mount: Mount, *, marked: bool) -> Mount:
    """Return a volume's mount with or without the label `AS_MOUNTED`."""
    volume = mount.volume_options
    if volume is None or marked == (AS_MOUNTED in (volume.labels or {})):
        return mount
    labels = {key: value for key, value in (volume.labels or {}).items() if key != AS_MOUNTED}
    labels |= {AS_MOUNTED: "true"} if marked else {}
    return replace(mount, volume_options=replace(volume, labels=labels or None))
