"""Reads shoald's settings from flags and the configuration file, and finds every mistake in them.

As in dockerd, a setting is either a flag or in the file. Only some may be in both, and add up.
"""

import json
import logging
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from cluster.errors import InvalidArgument, ShoalError
from cluster.log_drivers.options import check_log_options
from cluster.spec import generic_resources
from cluster.values import json_text, text_file
from shoal.daemon.settings.config import DEFAULT_CONFIG_FILE, DaemonConfig, listener
from shoal.daemon.settings.default_bridge import default_bridge
from shoal.daemon.settings.kinds import Fault, Kind, Number, Place, shown
from shoal.daemon.settings.options import OPTIONS, Option
from shoal.daemon.settings.values import csi_sockets
from worker.runtime.defaults import BUILTIN_RUNTIMES

log = logging.getLogger("shoal.daemon")

ADD_UP = {"hosts", "labels", "insecure-registries", "registry-mirrors", "node-generic-resources", "runtimes"}
"""These settings combine their values from the file and from flags."""
_GROUPS = ("proxies",)
"""Objects in the file that only hold other settings."""
_BY_KEY = {option.key: option for option in OPTIONS}
_BY_FLAG = {option.flag: option for option in OPTIONS if option.flag}
_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|[{}\[\],:]|[^\s{}\[\],:"]+')


class ConfigFile(NamedTuple):
    """A parsed file has its values, and in `lines` the line of each key and item. Of duplicate keys the last
    one holds."""

    name: str
    values: dict[str, Any]
    lines: dict[Place, int]
    twice: list[Place]

    def where(self, place: Place) -> str:
        """Return `FILE:LINE: KEY` for a message."""
        line = next(self.lines[place[:end]] for end in range(len(place), 0, -1) if place[:end] in self.lines)
        path = "".join(f"[{each}]" if isinstance(each, int) else f".{each}" for each in place)
        return f"{self.name}:{line}: {path.removeprefix('.')}"


def parse(data: bytes, name: str) -> ConfigFile:
    """Parse a file's contents. A blank file sets nothing, as in dockerd.

    Raises:
        InvalidArgument: this is no text, no JSON, or no JSON object; with file and line.
    """
    text = text_file.decode(data, name)
    if not text.strip():
        return ConfigFile(name, {}, {}, [])
    values = json_text.parse(text, name)
    if not isinstance(values, dict):
        raise InvalidArgument(f'{name}:1: found no object, expected settings in braces, as {{"debug": true}}')
    lines: dict[Place, int] = {}
    twice = []
    for place, line in _places(text):
        if place in lines:
            twice.append(place)
        lines[place] = line
    return ConfigFile(name, values, lines, twice)


def _places(text: str) -> Iterator[tuple[Place, int]]:
    """Every key and item of valid JSON, with its line."""
    line, end = 1, 0
    place: list[str | int] = []  # the key or index that we are at, in each open object and list
    lists: list[bool] = []
    key_next = False
    for token in _TOKEN.finditer(text):
        line += text.count("\n", end, token.start())
        end = token.start()
        word = token[0]
        if word in "}]":
            lists.pop()
            place.pop()
        elif word == ",":
            if lists[-1]:
                place[-1] = int(place[-1]) + 1
            key_next = not lists[-1]
        elif word != ":":
            if key_next:
                place[-1], key_next = json.loads(word), False
                yield tuple(place), line
                continue
            if lists and lists[-1]:
                yield tuple(place), line
            if word in "{[":
                lists.append(word == "[")
                place.append(0 if word == "[" else "")
                key_next = word == "{"


def load(flags: Mapping[str, Sequence[str]], config_file: Path | None) -> DaemonConfig:
    """Return the effective settings of the flags and the file.

    Args:
        flags: those that were given, by the keys of the file, with the text of each time.
        config_file: None: the usual one, if it is there.

    Raises:
        InvalidArgument: one line for each mistake.
    """
    reading = _Reading(_file(config_file))
    reading.file_says()
    for key, texts in flags.items():
        reading.flag_says(_BY_KEY[key], texts)
    if not reading.cdi:
        reading.values["cdi_spec_dirs"] = ()
    given = reading.values
    if given.get("tls") and given.get("require_token") and os.path.exists(given.get("tlscacert", "")):
        given.setdefault("tlsverify", True)  # not for the default file, which may be only the server's CA
    config = DaemonConfig(**reading.values, idle=reading.idle)
    reading.check(config)
    if reading.faults:
        raise InvalidArgument("\n".join(reading.faults))
    return config


def _file(named: Path | None) -> ConfigFile:
    path = named or DEFAULT_CONFIG_FILE
    try:
        return parse(path.read_bytes(), str(path))
    except OSError as error:
        if named is None and isinstance(error, FileNotFoundError):
            return parse(b"", str(path))
        raise InvalidArgument(f"can't read the configuration file {path}: {error.strerror}") from error


def tell_idle(config: DaemonConfig, told: Collection[str] = ()) -> None:
    """Log the given settings that have no effect, except those in `told`."""
    for key, why in config.idle.items():
        if key not in told:
            log.info("setting changes nothing", extra={"key": key, "why": why})


class _Reading:
    """What flags and file have said so far."""

    def __init__(self, file: ConfigFile) -> None:
        self.values: dict[str, Any] = {}
        self.idle: dict[str, str] = {}
        self.faults: list[str] = []
        self.cdi = True
        self._file = file
        self._places: dict[str, Place] = {}
        self._flags: dict[str, str] = {}
        self._wrong: set[str] = set()

    def file_says(self) -> None:
        """Read all settings of the file."""
        for place in self._file.twice:
            if len(place) == 1:
                self.idle[str(place[0])] = "it is in the file twice, and the last one holds"
        for place, value in settings_in(self._file.values):
            key = str(place[-1])
            if key == "host-gateway-ip" and isinstance(value, str):  # as older versions of dockerd have it
                key, value = "host-gateway-ips", [value] if value else []
            if option := _BY_KEY.get(key):
                self._places[key] = place
                self._take(option, value, place, self._file.where)
            elif option := _BY_FLAG.get(key):
                self.idle[key] = (
                    f"this is the flag's name, which dockerd does not heed here: write {option.key}"
                )
            else:
                close = get_close_matches(key.lower().replace("_", "-"), _BY_KEY, 1)
                hint = f", expected a setting; did you mean {close[0]}?" if close else ", expected a setting"
                self.faults.append(f"{self._file.where(place)}: found an unknown key{hint}")

    def flag_says(self, option: Option, texts: Sequence[str]) -> None:
        """Read one flag, given once or several times."""
        flag = option.flags[-1]
        self._flags[option.key] = flag
        value = option.kind.given(texts)
        if option.key in self._places and option.key not in ADD_UP:
            self.faults.append(
                f"{self._where(option.key)}: this is specified both as a flag and in the configuration file: "
                f"found {flag}, too. Remove one of the two"
            )
            return
        self._take(option, value, (), lambda place: flag)

    def _take(self, option: Option, given: Any, place: Place, where: Callable[[Place], str]) -> None:
        if given in (None, "", [], {}) or (given == 0 and _needs_more(option.kind)):  # as in dockerd: not set
            return
        faults: list[Fault] = []
        value = option.kind.read(given, place, faults)
        self.faults += [f"{where(fault.place)}: {fault.text}" for fault in faults]
        if faults:
            self._wrong.add(option.key)
            return
        if option.refused:
            if option.said(value):
                self.faults.append(f"{where(place)}: found {shown(given)}, which can't be: {option.refused}")
        elif option.idle:
            self.cdi = self.cdi and not (option.key == "features" and value.get("cdi") is False)
            if option.said(value):
                self.idle[option.key] = option.idle
        elif option.key in ADD_UP and (before := self.values.get(option.field)):
            self.values[option.field] = {**before, **value} if isinstance(value, dict) else (*before, *value)
        else:
            self.values[option.field] = value

    def check(self, config: DaemonConfig) -> None:
        """Check the settings that have to fit together, where each is valid by itself."""
        for host in config.hosts:
            self._try(partial(listener, host, config), "hosts", "tls", "tlsverify", "allow-insecure-tcp")
        self._try(partial(generic_resources.parse, config.node_generic_resources), "node-generic-resources")
        self._try(partial(csi_sockets, config.csi_drivers), "csi-drivers")
        options = partial(check_log_options, config.log_driver, config.log_opts)
        self._try(options, "log-opts", "log-driver")

        self._try(
            partial(default_bridge, config),
            *("bip", "bip6", "fixed-cidr", "fixed-cidr-v6", "default-gateway", "default-gateway-v6"),
            *("mtu", "ipv6"),
        )
        self._try(partial(_check_runtime, config), "default-runtime", "runtimes")

    def _try(self, look: Callable[[], object], *keys: str) -> None:
        """`keys`: the settings that `look` looks at; the first that was given is blamed."""
        if self._wrong.intersection(keys):
            return
        try:
            look()
        except ShoalError as error:
            given = [key for key in keys if key in self._places or key in self._flags]
            text = ": ".join(line.removesuffix(":") for line in str(error).splitlines())
            self.faults.append(f"{self._where((given or keys)[0])}: {text}")

    def _where(self, key: str) -> str:
        return self._file.where(self._places[key]) if key in self._places else self._flags.get(key, key)


def _check_runtime(config: DaemonConfig) -> None:
    if config.default_runtime not in (*BUILTIN_RUNTIMES, *config.runtimes):
        raise InvalidArgument(
            f"unknown runtime {config.default_runtime!r}: use crun or runc, or add it to runtimes"
        )


def _needs_more(kind: Kind) -> bool:
    """Whether this is a number that can't be 0."""
    return isinstance(kind, Number) and kind.least > 0


def settings_in(values: Mapping[str, Any]) -> Iterator[tuple[Place, Any]]:
    """Yield every setting of the file, also inside of groups."""
    for key, value in values.items():
        if key in _GROUPS and isinstance(value, dict):
            for inner, held in value.items():
                yield (key, inner), held
        else:
            yield (key,), value
