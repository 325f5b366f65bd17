"""Parses a standalone container's `--security-opt` values."""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from cluster.api.support import HONOURED, Table, honoured, no_effect, refused, warned
from cluster.errors import InvalidArgument
from cluster.values.booleans import TRUE, yes_or_no
from worker.model.container import SeccompMode
from worker.runtime.security.apparmor import UNCONFINED

SECURITY_OPTIONS = Table(
    "security option",
    {
        **honoured("no-new-privileges=* seccomp=* apparmor=* writable-cgroups=*"),
        "systempaths=unconfined": HONOURED,
        "systempaths=*": warned("its only value is unconfined"),
        "label=disable": no_effect("standalone containers get no SELinux labels anyway"),
        "label=*": warned("standalone containers get no SELinux labels"),
    },
    unknown=refused("Shoal does not know it"),
)


class Security(msgspec.Struct, frozen=True):
    """These are a container's security options; None and "" leave one to the node's default."""

    no_new_privileges: bool | None = None
    seccomp: SeccompMode | None = None
    seccomp_profile: str = ""
    apparmor: str = ""
    writable_cgroups: bool | None = None
    unmasked: bool = False

    @property
    def profiles(self) -> tuple[str, ...]:
        """Return the kinds of profile that the user chose."""
        return tuple(kind for kind in ("seccomp", "apparmor") if getattr(self, kind))


def parse(options: Iterable[str] | None) -> Security:
    """Parse security options; the last of a name wins. Raises InvalidArgument, in dockerd's words."""
    security = Security()
    for text in options or ():
        name, value = _split(text)
        if SECURITY_OPTIONS.support(f"{name}={value}") is SECURITY_OPTIONS.unknown:
            if not value:
                raise InvalidArgument(f'invalid --security-opt 1: "{text}"')
            known = ", ".join(dict.fromkeys(each.partition("=")[0] for each in SECURITY_OPTIONS.entries))
            raise InvalidArgument(f'invalid --security-opt 2: "{text}": the options are {known}')
        match name:
            case "no-new-privileges":
                security = replace(security, no_new_privileges=_switch(text, value))
            case "writable-cgroups":
                security = replace(security, writable_cgroups=_switch(text, value))
            case "seccomp":
                security = _with_seccomp(security, value)
            case "apparmor":
                security = replace(security, apparmor=value)
            case "systempaths" if value == "unconfined":
                security = replace(security, unmasked=True)
    return security


def warnings(options: Iterable[str] | None, *, has_apparmor: bool) -> list[str]:
    """Return the warnings for the security options that have no effect on this node."""
    messages = SECURITY_OPTIONS.check("=".join(_split(text)) for text in options or ())
    profile = parse(options).apparmor
    if profile not in ("", UNCONFINED) and not has_apparmor:
        messages.append(f"security option 'apparmor={profile}' has no effect: this node has no AppArmor")
    return messages


def _split(text: str) -> tuple[str, str]:
    name, _, value = text.partition("=" if "=" in text else ":")
    return name, value


def _switch(text: str, value: str) -> bool:
    """Parse Go's booleans; a bare name is true. `no` and `off` are false, too."""
    if not value or value in TRUE:
        return True
    if yes_or_no(value) is False:
        return False
    raise InvalidArgument(f'invalid --security-opt 2: "{text}": use true or false')


def _with_seccomp(security: Security, value: str) -> Security:
    if value in ("", "default"):
        return security
    mode = {"unconfined": SeccompMode.UNCONFINED, "builtin": SeccompMode.DEFAULT}.get(value)
    return replace(security, seccomp=mode or SeccompMode.CUSTOM, seccomp_profile="" if mode else value)
