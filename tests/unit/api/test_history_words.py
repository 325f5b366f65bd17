"""The history tells only what differs."""

import msgspec

from cluster.spec import ContainerSpec, FileTarget, SecretReference
from manager.audit.records import _sentences


def test_a_decoded_default_reads_like_one_that_was_left_out() -> None:
    decoded = msgspec.json.decode(b'{"Name": "key", "UID": "0", "GID": "0"}', type=FileTarget)
    old = ContainerSpec(secrets=[SecretReference(file=FileTarget(name="key"), secret_id="one")])
    new = ContainerSpec(secrets=[SecretReference(file=decoded, secret_id="two")])
    (sentence,) = _sentences(old, new)
    before, after = sentence.removeprefix("Secrets: ").split(" → ")
    assert before != after == before.replace("one", "two")
