"""Encodes and decodes shoald's request to its manager to complete a restore's plan, and the response.

The request has a `Question`, which contains the unfinished plan (`Proposal`). The response is the completed
plan.

A request has one section for the question and one for each backup's saved state. A section is a sequence of
length-prefixed pieces, and ends with an empty piece. So no single call has to decode a whole state, which
would hold the GIL and stall the event loop.
"""

import io
import struct
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from cluster.errors import BadRequest, Conflict, InvalidArgument, NotFound, ShoalError
from manager.backup.manifest import Manifest
from manager.restores.planning.proposal import Proposal, Saved
from manager.restores.planning.questions import Question
from manager.store import DamagedSnapshot, View, snapshot

_LENGTH = struct.Struct(">I")
_OBSTACLES = {each.status: each for each in (Conflict, InvalidArgument, NotFound)}
_Head = tuple[Question, dict[str, Manifest], dict[str, int], list[str]]


def encoded_question(question: Question, saved: Saved) -> bytes:
    """Return the request body for a question and the saved states. The body contains the backups' secrets."""
    indexes = {id: state.index for id, state in saved.states.items()}
    head = _encoded((question, saved.manifests, indexes, list(saved.by_id)))
    sections = ([head], *(snapshot.write(state, []) for state in saved.states.values()))
    return b"".join(_LENGTH.pack(len(piece)) + piece for section in sections for piece in (*section, b""))


def answered(body: Iterable[bytes], present: View) -> bytes:
    """Decode a question from a request body, answer it, and return the encoded proposal.

    Raises ShoalError.
    """
    read = io.BytesIO(b"".join(body)).read

    def section() -> Iterator[bytes]:
        while size := _LENGTH.unpack(read(_LENGTH.size))[0]:
            yield read(size)

    try:
        head: _Head = msgspec.msgpack.decode(b"".join(section()), type=_Head, dec_hook=_obstacle)
        question, manifests, indexes, by_id = head
        states = {id: snapshot.read(index, section()).view for id, index in indexes.items()}
    except (struct.error, msgspec.MsgspecError, DamagedSnapshot):
        raise BadRequest("invalid request body") from None  # the cause might quote a secret
    question.answer(Saved(manifests, states, by_id), present)
    return _encoded(question.proposal)


def decoded_proposal(answer: bytes) -> Proposal:
    """Decode the body of a manager's answer into a proposal."""
    return msgspec.msgpack.decode(answer, type=Proposal, dec_hook=_obstacle)


def _encoded(value: object) -> bytes:
    return msgspec.msgpack.encode(value, enc_hook=lambda e: (e.status, str(e), e.obstacles, e.overrides))


def _obstacle(_: type, fields: Any) -> ShoalError:
    status, message, obstacles, overrides = fields
    error = _OBSTACLES[status](message)
    error.obstacles, error.overrides = tuple(map(tuple, obstacles)), tuple(overrides)
    return error
