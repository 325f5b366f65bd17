"""Imports pysyncobj, and undoes its two patches of the standard library.

pysyncobj replaces `socket.inet_ntop` on every system with a function that works only on Windows. It also
replaces two readers of the pure-Python unpickler, for the sake of Python 2. The originals are taken from
places that pysyncobj leaves alone, so the repair also works if a program imported pysyncobj first.

Only `manager.raft` may import pysyncobj, and that package imports this module before its others.
"""

import _socket
import pickle
import socket

import pysyncobj  # noqa: F401 - applies its patches, once for each process

socket.inet_ntop = _socket.inet_ntop
pickle._Unpickler.dispatch[pickle.BINSTRING[0]] = vars(pickle._Unpickler)["load_binstring"]
pickle._Unpickler.dispatch[pickle.SHORT_BINSTRING[0]] = vars(pickle._Unpickler)["load_short_binstring"]
