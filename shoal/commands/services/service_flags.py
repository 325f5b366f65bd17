"""Parse the compound flags of `service create` and `service update` as docker does."""

import re
from collections.abc import Callable, Mapping
from os.path import abspath

from cluster.errors import InvalidArgument
from cluster.spec import (
    BindOptions,
    ConfigReference,
    CredentialSpec,
    DriverConfig,
    FileTarget,
    ImageOptions,
    Mount,
    NetworkAttachmentConfig,
    PlacementPreference,
    PortConfig,
    SecretReference,
    SpreadOver,
    TmpfsOptions,
    Ulimit,
    VolumeOptions,
)
from cluster.values.addresses import is_ip
from cluster.values.booleans import truth
from cluster.values.pairs import fields, pair
from cluster.values.ports import Published, port_range, protocol, published
from cluster.values.quantities import size, whole
from shoal.client.typed import changed

_MODES = ("ingress", "host")


def ports(text: str) -> list[PortConfig]:
    """Parse one `--publish` into its ports.

    Forms: `8080:80/udp`, `80`, `8000-8002:80-82`, `published=8080,target=80,mode=host`.

    Raises:
        InvalidArgument: it means no port.
    """
    mode, parsed = "ingress", None
    if "=" in text:
        known = {key: value or "" for key, value in fields(text, "--publish")}
        if known.keys() - {"published", "target", "protocol", "mode"} or not known.get("target"):
            raise InvalidArgument(f"{text}: write published=8080,target=80[,protocol=udp][,mode=host]")
        mode = known.get("mode", mode).lower()
        outer = port_range(known["published"]) if known.get("published") else range(0)
        parsed = Published(port_range(known["target"]), outer, protocol(known.get("protocol", "")))
    else:
        parsed = published(text)
    if mode not in _MODES:
        raise InvalidArgument(f"mode {mode!r} is neither ingress nor host")
    if parsed.address:
        raise InvalidArgument(f"{text}: write 8080:80, and say where with --label shoal.publish.8080=ADDRESS")
    return [
        PortConfig(protocol=parsed.protocol, target_port=inside, published_port=outside, publish_mode=mode)
        for outside, inside in parsed
    ]


def network(text: str) -> NetworkAttachmentConfig:
    """Parse one `--network`: a name, or `name=front,alias=web,driver-opt=KEY=VALUE`.

    Raises:
        InvalidArgument: a field is not known.
    """
    if "=" not in text:
        return NetworkAttachmentConfig(target=text)
    target, aliases, options = "", [], {}
    for key, given in fields(text, "--network"):
        value = (given or "").lower()
        match key:
            case "name":
                target = value.strip()
            case "alias":
                aliases.append(value.strip())
            case "driver-opt":
                name, option = pair(value, "driver-opt")
                options[name.strip()] = (option or "").strip()
            case _:
                raise InvalidArgument(f"{key!r} is not one of name, alias, driver-opt")
    if not target:
        raise InvalidArgument("name the network with name=…")
    return NetworkAttachmentConfig(target=target, aliases=aliases or None, driver_opts=options or None)


def _truth(text: str | None) -> bool:
    return text is None or truth(text)


def _bind(**options: object) -> Callable[[Mount], Mount]:
    return lambda mount: changed(mount, bind_options=changed(mount.bind_options or BindOptions(), **options))


def _volume(mount: Mount, **options: object) -> Mount:
    return changed(mount, volume_options=changed(mount.volume_options or VolumeOptions(), **options))


def _driver(mount: Mount, **options: object) -> Mount:
    there = (mount.volume_options or VolumeOptions()).driver_config or DriverConfig()
    return _volume(mount, driver_config=changed(there, **options))


def _tmpfs(mount: Mount, **options: object) -> Mount:
    return changed(mount, tmpfs_options=changed(mount.tmpfs_options or TmpfsOptions(), **options))


def _with_pair(there: Mapping[str, str] | None, text: str, what: str) -> dict[str, str]:
    key, value = pair(text, what)
    return {**(there or {}), key: value or ""}


_RECURSIVE: dict[str, Callable[[Mount], Mount]] = {
    "enabled": lambda mount: mount,
    "disabled": _bind(non_recursive=True),
    "writable": _bind(read_only_non_recursive=True),
    "readonly": _bind(read_only_force_recursive=True),
}
_SWITCHES = ("readonly", "ro", "volume-nocopy", "bind-create-src")


def mount(text: str) -> Mount:
    """Parse one `--mount`: `type=bind,source=/srv,target=/data,readonly`.

    Raises:
        InvalidArgument: a field is not known, or the mount lacks what its type needs.
    """
    made = Mount(type="volume")
    for key, value in fields(text, "--mount"):
        if value is None and key not in _SWITCHES:
            raise InvalidArgument(f"{key!r} needs a value: write {key}=VALUE")
        if value is not None and key in _SWITCHES and value.lower() in ("true", "false"):
            value = value.lower()
        if value is not None and not value.strip():
            raise InvalidArgument(f"{key} is empty")
        made = _mount_field(made, key, value)
    if not made.target:
        raise InvalidArgument("say where with target=/path")
    if made.type == "bind" and not made.source:
        raise InvalidArgument("a bind mount needs source=/path")
    for kind in ("bind", "volume", "tmpfs", "image"):
        if kind != made.type and getattr(made, f"{kind}_options") is not None:
            raise InvalidArgument(f"{kind}-* options don't go with a mount of type {made.type}")
    return made


def _mount_field(made: Mount, key: str, given: str | None) -> Mount:
    value = given or ""
    match key:
        case "type":
            return changed(made, type=value.lower())
        case "source" | "src":
            return changed(made, source=abspath(value) if value.startswith(".") else value)
        case "target" | "dst" | "destination":
            return changed(made, target=value)
        case "readonly" | "ro":
            return changed(made, read_only=_truth(given))
        case "consistency":
            return changed(made, consistency=value.lower())
        case "bind-propagation":
            return _bind(propagation=value.lower())(made)
        case "bind-create-src":
            return _bind(create_mountpoint=_truth(given))(made)
        case "bind-recursive":
            if value not in _RECURSIVE:
                raise InvalidArgument(f"bind-recursive={value} is not one of {', '.join(_RECURSIVE)}")
            return _RECURSIVE[value](made)
        case "volume-nocopy":
            return _volume(made, no_copy=_truth(given))
        case "volume-subpath":
            return _volume(made, subpath=value)
        case "volume-label":
            there = (made.volume_options or VolumeOptions()).labels
            return _volume(made, labels=_with_pair(there, value, key))
        case "volume-driver":
            return _driver(made, name=value)
        case "volume-opt":
            driver = (made.volume_options or VolumeOptions()).driver_config or DriverConfig()
            return _driver(made, options=_with_pair(driver.options, value, key))
        case "image-subpath":
            return changed(made, image_options=ImageOptions(subpath=value))
        case "tmpfs-size":
            return _tmpfs(made, size_bytes=size(value))
        case "tmpfs-mode":
            return _tmpfs(made, mode=_octal(value, key))
    raise InvalidArgument(f"{key!r} is no option of a mount")


def _octal(text: str, what: str) -> int:
    if not re.fullmatch(r"(0o)?[0-7]{1,10}", text):
        raise InvalidArgument(f"{what}={text} is no mode: write for example 1770")
    return int(text, 8)


def _mode(text: str) -> int:
    """As Go reads a number: 0444 and 0o444 are octal, 292 is not."""
    if re.fullmatch(r"0o?[0-7]+", text, re.IGNORECASE):
        return int(text.lower().replace("o", ""), 8)
    if (number := whole(text)) is None:
        raise InvalidArgument(f"mode={text} is no mode: write for example 0440")
    return number


def _file(text: str, what: str) -> tuple[str, FileTarget]:
    """The object's name, and where it is to appear."""
    if "=" not in text and "," not in text:
        return text, FileTarget(name=text, mode=0o444)
    by_key = {}
    for key, value in fields(text, what):
        key = "source" if key == "src" else key
        if value is None or key not in ("source", "target", "uid", "gid", "mode"):
            raise InvalidArgument(f"{text}: write source=NAME[,target=PATH][,uid=0][,gid=0][,mode=0440]")
        by_key[key] = value
    if not by_key.get("source"):
        raise InvalidArgument(f"{text}: name it with source=NAME")
    mode = _mode(by_key["mode"]) if "mode" in by_key else 0o444
    name = by_key.get("target") or by_key["source"]
    return by_key["source"], FileTarget(
        name=name, uid=by_key.get("uid", "0"), gid=by_key.get("gid", "0"), mode=mode
    )


def secret(text: str) -> SecretReference:
    """Parse one `--secret`: a name, or `source=key,target=/etc/key,mode=0440`. Raises InvalidArgument."""
    name, file = _file(text, "--secret")
    return SecretReference(file=file, secret_name=name)


def config(text: str) -> ConfigReference:
    """Parse one `--config`, written as a secret. Raises InvalidArgument."""
    name, file = _file(text, "--config")
    return ConfigReference(file=file, config_name=name)


def ulimit(text: str) -> Ulimit:
    """Parse one `--ulimit`: `nofile=1024` or `nofile=1024:2048`, soft and hard; -1 is no limit.

    Raises:
        InvalidArgument: it is none.
    """
    match = re.fullmatch(r"([a-z]+)=(-1|[0-9]{1,18})(?::(-1|[0-9]{1,18}))?", text)
    if match is None:
        raise InvalidArgument(f"{text!r} is no limit: write NAME=SOFT or NAME=SOFT:HARD")
    soft, hard = int(match[2]), int(match[3] or match[2])
    if hard != -1 and (soft == -1 or soft > hard):
        raise InvalidArgument(f"{text}: the soft limit must not be above the hard one")
    return Ulimit(name=match[1], soft=soft, hard=hard)


def preference(text: str) -> PlacementPreference:
    """Parse one `--placement-pref`. Raises InvalidArgument."""
    strategy, descriptor = pair(text, "--placement-pref")
    if strategy != "spread" or descriptor is None:
        raise InvalidArgument(f"{text}: write spread=node.labels.NAME")
    return PlacementPreference(spread=SpreadOver(spread_descriptor=descriptor))


def host(text: str) -> str:
    """Parse one `--host`, `NAME:ADDRESS` or `NAME=ADDRESS`, as a line of /etc/hosts. Raises
    InvalidArgument."""
    name, sign, place = text.partition("=" if "=" in text else ":")
    if place.startswith("[") and place.endswith("]"):
        place = place[1:-1]
    if not name or not sign or ":" in name or (place != "host-gateway" and not is_ip(place.strip())):
        raise InvalidArgument(f"{text!r} is no line of /etc/hosts: write NAME:ADDRESS")
    return f"{place} {name}"


def credential_spec(text: str) -> CredentialSpec:
    """Parse `--credential-spec`, for Windows containers; an empty one removes it. Raises InvalidArgument."""
    scheme, _, value = text.partition("://")
    if text and scheme not in ("config", "file", "registry"):
        raise InvalidArgument(f"{text!r}: write config://NAME, file://NAME or registry://NAME")
    return changed(CredentialSpec(), **{scheme: value}) if text else CredentialSpec()


def capability(text: str) -> str:
    """Return the full name of a capability; ALL and RESET stay as they are."""
    name = text.strip().upper()
    return name if name in ("ALL", "RESET") or name.startswith("CAP_") else f"CAP_{name}"
