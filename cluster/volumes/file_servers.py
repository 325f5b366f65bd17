"""Recognize the options of a local volume that mount a file server's share, and name nothing on the node."""

import re
from collections.abc import Mapping
from ipaddress import ip_address

_EXPORT = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[\w.-]*):/.*", re.ASCII)
_SHARE = re.compile(r"//([\w.-]+)/.+", re.ASCII)
_FLAGS = frozenset({
    "defaults", "ro", "rw", "suid", "nosuid", "dev", "nodev", "exec", "noexec", "sync", "async", "dirsync",
    "atime", "noatime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime", "nostrictatime",
})  # fmt: skip
"""Those of mount(8). With `bind` the kernel ignores the type, and mounts the folder that `device` names."""
_NFS = _FLAGS | {
    "addr", "clientaddr", "port", "proto", "tcp", "udp", "rdma", "nconnect", "max_connect", "sec", "xprtsec",
    "mountaddr", "mounthost", "mountport", "mountproto", "mountvers", "resvport", "noresvport",
    "vers", "nfsvers", "minorversion", "v3", "v4", "v4.0", "v4.1", "v4.2",
    "hard", "soft", "softerr", "softreval", "nosoftreval", "intr", "nointr", "timeo", "retrans", "retry",
    "bg", "fg", "rsize", "wsize", "bsize", "namlen", "lock", "nolock", "local_lock", "acl", "noacl",
    "ac", "noac", "acregmin", "acregmax", "acdirmin", "acdirmax", "actimeo", "cto", "nocto", "lookupcache",
    "rdirplus", "nordirplus", "sharecache", "nosharecache", "fsc", "nofsc", "posix", "noposix", "write",
    "migration", "nomigration", "trunkdiscovery", "notrunkdiscovery", "sloppy",
}  # fmt: skip
_CIFS = _FLAGS | {
    "addr", "ip", "port", "vers", "username", "user", "password", "pass", "domain", "dom", "workgroup",
    "sec", "seal", "sign", "uid", "gid", "forceuid", "noforceuid", "forcegid", "noforcegid", "file_mode",
    "dir_mode", "perm", "noperm", "iocharset", "cache", "actimeo", "rsize", "wsize", "hard", "soft", "brl",
    "nobrl", "mfsymlinks", "serverino", "noserverino", "unix", "nounix", "mapchars", "nomapchars", "nocase",
    "nosharesock", "nostrictsync", "echo_interval", "nodfs", "guest",
}  # fmt: skip
_KINDS = {"nfs": (_EXPORT, _NFS), "nfs4": (_EXPORT, _NFS), "cifs": (_SHARE, _CIFS), "smb3": (_SHARE, _CIFS)}
_ADDRESSES = ("addr", "ip", "mountaddr", "mounthost")
_HOST_NAME = re.compile(r"([\w-]+\.)*[A-Za-z][\w-]*\.?", re.ASCII)


def is_file_server(options: Mapping[str, str]) -> bool:
    """Tell whether a volume's options mount a share by NFS or CIFS, from a server that is not the loopback.

    The node fills in templates later. One in `o` could become any option; one in the share's path is a path.
    """
    if options.get("type", "") not in _KINDS or "{{" in options.get("o", ""):
        return False
    form, known = _KINDS[options["type"]]
    device = form.fullmatch(options.get("device", ""))
    pairs = [word.partition("=")[::2] for word in options.get("o", "").split(",") if word]
    if device is None or any(name not in known for name, _ in pairs):
        return False
    if known is _CIFS and any(name == "sec" and value.startswith("krb") for name, value in pairs):
        return False  # with the node's own tickets
    servers = (device[1].strip("[]"), *(value for name, value in pairs if name in _ADDRESSES))
    return all(map(_is_remote, filter(None, servers)))


def _is_remote(server: str) -> bool:
    try:
        address = ip_address(server)
    except ValueError:
        local = f".{server.lower().rstrip('.')}".endswith((".localhost", ".localhost.localdomain"))
        return _HOST_NAME.fullmatch(server) is not None and not local
    address = getattr(address, "ipv4_mapped", None) or address
    return not (address.is_loopback or address.is_unspecified)
