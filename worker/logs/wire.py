"""Encodes log entries for syslog, GELF and fluentd.

- syslog: RFC 3164, RFC 5424, and RFC 5425's lengths over TLS; by default without a host's name, as on a
  machine's own socket.
- GELF 1.1: https://go2docs.graylog.org/current/getting_in_log_data/gelf_format.html
- fluentd: Message Mode of https://github.com/fluent/fluentd/wiki/Forward-Protocol-Specification-v1
"""

import gzip
import os
import struct
import zlib
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime

import msgspec

from cluster.log_drivers.fluentd import acknowledged
from cluster.log_drivers.gelf import GELF
from cluster.log_drivers.syslog import SYSLOG, facility
from cluster.protocol.log_lines import LogEntry
from cluster.seams import SECOND
from cluster.values.booleans import truth
from worker.logs.attributes import attributes, tag_or_id
from worker.logs.format import STDERR
from worker.model.container import ContainerConfig

Encoder = Callable[[LogEntry], Sequence[bytes]]
"""An encoder returns the messages to send for one entry."""

_ERROR, _INFO = 3, 6
_CHUNK, _MAX_CHUNKS = 1420, 128
_GELF_MAGIC = b"\x1e\x0f"
_CHUNK_ID = 24
"""Letters of the name by which fluentd confirms a message."""
_EVENT_TIME = 0
"""fluentd's msgpack extension for seconds and nanoseconds."""


def encoder(config: ContainerConfig, hostname: str) -> Encoder:
    """Return the encoder for a container's log driver, on the host with this name."""
    makers = {"syslog": _syslog, "gelf": _gelf, "fluentd": _fluentd}
    return makers[config.log.driver](config, hostname)


def _text(entry: LogEntry) -> str:
    return entry.data.removesuffix(b"\n").decode(errors="replace")


def _level(entry: LogEntry) -> int:
    return _ERROR if entry.stream == STDERR else _INFO


def _moment(nanoseconds: int) -> datetime:
    """In the host's time zone."""
    seconds, rest = divmod(nanoseconds, SECOND)
    return datetime.fromtimestamp(seconds).astimezone().replace(microsecond=rest // 1000)


def _syslog(config: ContainerConfig, hostname: str) -> Encoder:
    options = config.log.options
    name, process = tag_or_id(config), os.getpid()
    kind, code = options.get("syslog-format", ""), facility(options) * 8
    framed = kind.startswith("rfc5424") and SYSLOG.target(options).network == "tls"

    def encode(entry: LogEntry) -> Sequence[bytes]:
        priority = f"<{code + _level(entry)}>"
        moment = _moment(entry.timestamp)
        if kind.startswith("rfc5424"):
            precision = "microseconds" if kind.endswith("micro") else "seconds"
            header = (
                f"{priority}1 {moment.isoformat(timespec=precision)} {hostname} {name} {process} {name} -"
            )
        else:
            host = f"{hostname} " if kind else ""
            header = f"{priority}{moment:%b} {moment.day:2} {moment:%H:%M:%S} {host}{name}[{process}]:"
        line = f"{header} {_text(entry)}\n".encode()
        return (b"%d %s" % (len(line), line) if framed else line,)

    return encode


def _gelf(config: ContainerConfig, hostname: str) -> Encoder:
    options = config.log.options
    fields = {
        "_container_id": config.id,
        "_container_name": config.name,
        "_image_id": config.image_id,
        "_image_name": config.image_name,
        "_command": " ".join(config.args),
        "_tag": tag_or_id(config),
        "_created": _moment(config.created_at).isoformat(),
        **{f"_{key.removeprefix('_')}": value for key, value in _extra(config).items()},
    }
    datagrams = GELF.target(options).network == "udp"
    kind, level = options.get("gelf-compression-type", "gzip"), int(options.get("gelf-compression-level", 1))

    def encode(entry: LogEntry) -> Sequence[bytes]:
        if not (text := _text(entry)):
            return ()  # a message must have one
        told = {"version": "1.1", "host": hostname, "short_message": text, "level": _level(entry)}
        data = msgspec.json.encode(told | {"timestamp": entry.timestamp // 10**6 / 1000} | fields)
        if not datagrams:
            return (data + b"\0",)
        if kind != "none":
            data = gzip.compress(data, level) if kind == "gzip" else zlib.compress(data, level)
        return _chunks(data)

    return encode


def _chunks(data: bytes) -> Sequence[bytes]:
    """A message that is too long for a datagram in several; none when it is too long even so."""
    if len(data) <= _CHUNK:
        return (data,)
    size = _CHUNK - 12
    pieces = [data[start : start + size] for start in range(0, len(data), size)]
    if len(pieces) > _MAX_CHUNKS:
        return ()
    header = _GELF_MAGIC + os.urandom(8)
    return [header + bytes((number, len(pieces))) + piece for number, piece in enumerate(pieces)]


def _fluentd(config: ContainerConfig, _: str) -> Encoder:
    name = tag_or_id(config)
    precise = truth(config.log.options.get("fluentd-sub-second-precision") or "0")
    fields = {"container_id": config.id, "container_name": f"/{config.name}"}
    extra = _extra(config)
    asks = acknowledged(config.log.options)

    def encode(entry: LogEntry) -> Sequence[bytes]:
        seconds, rest = divmod(entry.timestamp, SECOND)
        time = msgspec.msgpack.Ext(_EVENT_TIME, struct.pack(">II", seconds, rest)) if precise else seconds
        source = "stderr" if entry.stream == STDERR else "stdout"
        record = {**fields, "source": source, "log": _text(entry), **extra}
        option = {"chunk": os.urandom(_CHUNK_ID // 2).hex()} if asks else {}
        return (msgspec.msgpack.encode((name, time, record, option)),)

    return encode


def confirmation(message: bytes) -> bytes:
    """Return the acknowledgement that fluentd sends for a message: the chunk id at the message's end."""
    return msgspec.msgpack.encode({"ack": message[-_CHUNK_ID:].decode()})


def _extra(config: ContainerConfig) -> Mapping[str, str]:
    """The labels and variables that the options ask for; the tag has a place of its own."""
    return {key: value for key, value in attributes(config).items() if key != "tag"}
