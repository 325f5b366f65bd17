"""The table of what each kind of deployment does."""

import dataclasses
import itertools

import pytest
from msgspec.structs import replace

from cluster.objects import Deployment
from cluster.objects.deployment_policy import Kind, Policy

STORED = {
    Kind.RELEASE: Deployment(id="d"),
    Kind.STACK_DEPLOY: Deployment(id="d", as_docker=True),
    Kind.ROLLBACK: Deployment(id="d", restores=3),
    Kind.RESTORE: Deployment(id="d", backup="b1"),
}

# "later" is every deployment but a stack's first.
TABLE = """
                        release     stack-deploy  rollback    restore
from_files              yes         yes           no          no
names_all_services      yes         no            yes         no
rolls_back              safe,later  safe,later    safe,later  no
pulls_first             safe,later  safe,later    later       no
watches_routes          safe        safe          safe        no
checks_data             yes         yes           yes         no
runs_jobs               yes         yes           no          yes
protects_setup          safe,first  safe,first    safe,first  no
gives_way               no          no            no          yes
stops_at_crash_loop     yes         no            yes         yes
revives_services        yes         no            yes         yes
limits_cron_retries     safe        safe          no          no
keeps_project_settings  no          safe          no          no
keeps_files             safe        safe          no          no
is_rollback             no          no            yes         no
is_restore              no          no            no          yes
"""
ROWS = {
    name: dict(zip(STORED, cells, strict=True))
    for name, *cells in map(str.split, TABLE.strip().splitlines()[1:])
}


@pytest.mark.parametrize("kind", Kind)
def test_the_stored_flags_give_the_policy_of_the_table(kind: Kind) -> None:
    for safe, first in itertools.product((False, True), repeat=2):
        facts = {"yes": True, "no": False, "safe": safe, "first": first, "later": not first}
        expected = {name: all(facts[word] for word in row[kind].split(",")) for name, row in ROWS.items()}
        policy = replace(STORED[kind], safe=safe, first=first).policy
        assert policy.kind is kind
        assert {name: getattr(policy, name) for name in ROWS} == expected, f"{safe=} {first=}"


def test_the_table_has_a_row_for_every_rule() -> None:
    assert {field.name for field in dataclasses.fields(Policy)} - ROWS.keys() == {"kind"}
