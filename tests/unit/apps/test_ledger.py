"""The checks of tests/apps find what they are there for, and nothing else."""

from cluster.seams import SECOND
from tests.apps.ledger import Entry, Ledger, missing, overlaps


def write(number: int, instance: str, sent: int, answered: int) -> Entry:
    return Entry("db", number, instance, f"host-{instance}", sent * SECOND, answered * SECOND)


def test_two_instances_that_acknowledge_in_turn_are_found() -> None:
    entries = [write(1, "a", 0, 1), write(2, "b", 2, 3), write(3, "a", 8, 9), write(4, "b", 10, 11)]
    assert overlaps(entries) == ["those reached by ['host-a'] and by ['host-b'], for 5.0 s"]


def test_a_single_write_of_a_second_instance_is_found() -> None:
    assert overlaps([write(1, "a", 0, 1), write(2, "b", 2, 3), write(3, "a", 4, 5)])


def test_a_late_answer_of_the_earlier_instance_is_no_overlap() -> None:
    assert not overlaps([write(1, "a", 0, 1), write(2, "a", 2, 9), write(3, "b", 4, 5), write(4, "b", 6, 7)])


def test_only_what_is_written_off_may_be_missing() -> None:
    ledger, entries = Ledger(), [write(number, "a", number, number) for number in (1, 2, 3)]
    for entry in entries:
        ledger.add(entry)
    ledger.write_off(entries[2:])
    assert missing(ledger.entries("db"), {1}) == [entries[1]]
