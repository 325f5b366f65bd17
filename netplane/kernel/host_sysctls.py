"""shoald changes the host's own sysctls through a ledger, which lasts until the host boots again.

A later run knows by it who turned on forwarding (`netplane.kernel.forwarding`), and uninstalling what to put
back. A change is noted before it is made.
"""

import contextlib
import json
import logging
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import msgspec

from netplane.kernel import sysctl
from netplane.kernel.forwarding import SETTING, SWITCHES, Forwarding, Origin, while_off, while_on

log = logging.getLogger("shoal.netplane")

_BOOT = Path("/proc/sys/kernel/random/boot_id")
_FILE = "sysctls.json"
_OTHERS = "others"
_OF_A_LINK = {"ip": "ipv4/conf/*/forwarding", "ip6": "ipv6/conf/*/force_forwarding"}

Changes = dict[str, tuple[str, str]]
"""These sysctls had the first value, and have the second because of Shoal. They are put back in order."""
_FOLDERS = ("lib", "usr/lib", "usr/local/lib", "run", "etc")
"""A file in a later one's sysctl.d hides the file of that name in an earlier one's."""
_LAST = ("etc/sysctl.conf", "etc/ufw/sysctl.conf")
_ASSIGNMENT = re.compile(r"\s*-?net[./]([^\s=]+)\s*=\s*(\S+)")
_ALIASES = {"ipv4/conf/all/forwarding": "ipv4/ip_forward"}


class Ledger(msgspec.Struct):
    """The ledger has each family's forwarding, and the changes that were made for it or for `_OTHERS`."""

    boot: str
    forwarding: dict[str, Forwarding] = {}
    changes: dict[str, Changes] = {}


def read_ledger(run_dir: Path) -> Ledger | None:
    """Return the ledger, which is empty if it is of an earlier boot; None if there is none."""
    try:  # not by msgspec's JSON: a link's name may be any bytes
        ledger = msgspec.convert(json.loads((run_dir / _FILE).read_bytes()), Ledger)
    except (OSError, ValueError, msgspec.ValidationError):
        return None
    return ledger if ledger.boot == _boot() else Ledger(_boot())


class HostSysctls:
    """This class sets the sysctls that the host's containers need. Run it in the plane's worker thread."""

    def __init__(self, run_dir: Path, *, no_drop: bool = False, ran_before: bool = False) -> None:
        """Args: no_drop: the setting `ip-forward-no-drop`; ran_before: a daemon has left traces here."""
        self._path = run_dir / _FILE
        self._no_drop = no_drop
        ledger = read_ledger(run_dir)
        self._ledger = ledger or Ledger(_boot())
        self._saved = ""
        self._configured = _configured()
        # Without a ledger nobody knows who turned forwarding on. To take it for the host's could open a
        # private network to the neighbours.
        self._presumed = SWITCHES.keys() - self._configured if ledger is None and ran_before else set()

    def prepare(self) -> None:
        """Set all but forwarding, as `sysctl.prepare_host` does."""
        sysctl.prepare_host(self._change)

    def look_again(self) -> None:
        """Follow what the kernel does not report: the host's files, and links that were set up anew."""
        self._configured = _configured()
        if self._ledger.forwarding.get("ip6", Forwarding()).origin is Origin.SHOAL:
            self._keep_advertisements()

    def decide(self, needed: Collection[str]) -> dict[str, tuple[str, ...] | None]:
        """Note who has turned on forwarding, or will for the `needed` families. Return by family the only
        other links that the host routes for; None: it routes for all."""
        known = self._ledger.forwarding
        for family, switch in SWITCHES.items():
            before, configured = known.get(family, Forwarding()), family in self._configured
            if _is_on(switch):
                is_presumed = family in self._presumed and family not in known
                now = Forwarding(Origin.SHOAL) if is_presumed else while_on(before, configured=configured)
            else:
                links = _forwarding_links(family) if family in needed or family not in known else before.links
                now = while_off(before, links, needed=family in needed, configured=configured)
            if now != before or family not in known:
                known[family] = now
                self._note(family, {switch: ("0", "1")} if now.origin is Origin.SHOAL else {})
                if now.origin is Origin.SHOAL and not self._no_drop:
                    log.info(
                        "this node routes (%s) only for its containers, unless %s is set", family, SETTING
                    )
        return {
            family: each.links
            if each.drops(configured=family in self._configured) and not self._no_drop
            else None
            for family, each in known.items()
        }

    def forward(self, needed: Collection[str]) -> None:
        """Turn on forwarding for these families, after the rules follow `decide`. Raises NetworkError."""
        for family in needed:
            switch = SWITCHES[family]
            if _is_on(switch):
                continue
            # The switch overwrites these, on the way there and back.
            folder = switch.partition("/")[0]
            own = sysctl.matching(f"{folder}/conf/*/forwarding") | sysctl.matching(_OF_A_LINK[family])
            changes = {name: (value, value) for name, value in own.items() if value != "0"}
            if family == "ip":
                redirects = "ipv4/conf/all/accept_redirects"
                changes[redirects] = sysctl.read(redirects), "0"
            self._note(family, changes)
            if family == "ip6":
                self._keep_advertisements()
            sysctl.write(switch, "1")

    def _keep_advertisements(self) -> None:
        """A kernel that forwards deletes the default routes from router advertisements, and heeds no more of
        these, except on links with `accept_ra` 2."""
        for name, value in sysctl.matching("ipv6/conf/*/accept_ra").items():
            link = name.split("/")[2]
            if value == "1" and link != "all" and sysctl.read(f"ipv6/conf/{link}/disable_ipv6") != "1":
                self._note("ip6", {name: ("1", "2")})
                sysctl.write(name, "2", optional=True)

    def _change(self, name: str, value: str) -> None:
        self._note(_OTHERS, {name: (sysctl.read(name), value)})
        sysctl.write(name, value, optional=True)

    def _note(self, purpose: str, changes: Changes) -> None:
        noted = self._ledger.changes.setdefault(purpose, {})
        for name, (before, after) in changes.items():
            first, last = noted.get(name, (before, before))
            noted[name] = first if last == before else before, after
        text = json.dumps(msgspec.to_builtins(self._ledger))
        if text == self._saved:
            return
        try:
            (partial := self._path.with_suffix(".partial")).write_text(text)
            partial.replace(self._path)
            self._saved = text
        except OSError as error:
            log.warning("the next shoald may not know which sysctls this one changed: %s", error)


def put_back(run_dir: Path) -> list[str]:
    """Undo the ledger's changes, except those that somebody has changed since, and forwarding that the host
    has come to want. Return a sentence for each thing that its owner should know."""
    ledger, configured, notes = read_ledger(run_dir), _configured(), []
    if ledger is None:
        return []
    undone = ledger.changes.get(_OTHERS, {})
    for family, each in ledger.forwarding.items():
        name = f"net.{SWITCHES[family].replace('/', '.')}"
        if each.drops(configured=family in configured):
            undone |= ledger.changes.get(family, {})
            if each.origin is Origin.SHOAL:
                notes.append(
                    f"{name} is off again. If a VPN or virtual machines need it: `sysctl -w {name}=1`"
                )
    for name, before in [(name, old) for name, (old, new) in undone.items() if sysctl.read(name) == new]:
        sysctl.write(name, before, optional=True)
    with contextlib.suppress(OSError):
        (run_dir / _FILE).unlink()
    return notes


def _boot() -> str:
    return _BOOT.read_text().strip()


def _is_on(switch: str) -> bool:
    return sysctl.read(switch) not in ("", "0")


def _configured() -> set[str]:
    values: Mapping[str, str] = configured()
    return {family for family, switch in SWITCHES.items() if values.get(switch) == "1"}


def _forwarding_links(family: str) -> tuple[str, ...]:
    on = (name.split("/")[2] for name, value in sysctl.matching(_OF_A_LINK[family]).items() if value != "0")
    return tuple(sorted(set(on) - {"all", "default", "lo"}))


def configured(root: Path = Path("/")) -> dict[str, str]:
    """Return the values that the host sets below `net`, by names such as `ipv4/ip_forward`.

    Its files are those of sysctl.d(5) and sysctl.conf(5), and ufw's.
    """
    values: dict[str, str] = {}
    for path in _files(root):
        with contextlib.suppress(OSError):  # sysctl goes on, too
            values |= assignments(path.read_bytes())
    return values


def assignments(content: bytes) -> dict[str, str]:
    """Return what one file sets below `net`. The last line for a name wins; other lines are passed over."""
    matches = map(_ASSIGNMENT.match, content.decode("utf-8-sig", errors="replace").splitlines())
    names = ((match[1].replace(".", "/"), match[2]) for match in matches if match)
    return {_ALIASES.get(name, name): value for name, value in names}


def _files(root: Path) -> Iterator[Path]:
    by_name = {path.name: path for folder in _FOLDERS for path in root.glob(f"{folder}/sysctl.d/*.conf")}
    yield from (by_name[name] for name in sorted(by_name))
    yield from (root / name for name in _LAST)
