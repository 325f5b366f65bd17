"""Says why a connection failed, in the system's words instead of a library's."""

import os
import socket
import ssl


def reason(error: Exception) -> str:
    """Return a connection error's short cause, such as `Connection refused`, without aiohttp's wrapping."""
    if isinstance(error, TimeoutError):
        return "no answer in time"
    cause = getattr(error, "os_error", error)  # aiohttp keeps the system's error there
    cause = getattr(error, "certificate_error", cause)
    if isinstance(cause, ssl.SSLCertVerificationError) and (why := getattr(cause, "verify_message", "")):
        return f"TLS fails: certificate verify failed: {why}"
    if isinstance(cause, socket.gaierror):
        return cause.strerror or str(cause)
    if isinstance(cause, ssl.SSLError):  # its number is none of the system's
        return f"TLS fails: {cause.reason.replace('_', ' ').lower()}" if cause.reason else str(cause)
    if isinstance(cause, OSError) and cause.errno:
        return os.strerror(cause.errno)
    return str(error) or type(error).__name__
