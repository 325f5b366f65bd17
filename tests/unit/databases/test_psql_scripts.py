"""The edits of a PostgreSQL dump touch only its statements. tests/apps/real/test_loads.py runs the result."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.backup.psql_scripts import HEADER, StagedDump, staged
from shoal.backup.psql_staging import LOADED, literal
from shoal.backup.psql_statements import Splitter

_TRICKY = (";", "'", '"', "\\", "\n", "--", "/*", "*/", "$", "$$", "$q0", "$q0$", "E", "é", "\n\\.\n", " ")
texts = st.lists(st.sampled_from((*_TRICKY, "DROP DATABASE shop;"))).map("".join)
words = st.one_of(
    st.sampled_from(("a", "1 - 2 / 3", "$1", "a$b$c", "date'\\'")),
    texts.map(lambda text: "'" + text.replace("'", "''") + "'"),
    texts.map(lambda text: "E'" + text.replace("\\", "\\\\").replace("'", "\\'''") + "'"),
    texts.map(lambda text: '"' + text.replace('"', '""') + '"'),
    texts.map(lambda text: literal(text.encode()).decode()),
    texts.map(lambda text: "--" + text.replace("\n", "") + "\n"),
    texts.map(lambda text: "/* " + text.replace("/", "") + " */"),
)
rows = texts.map(lambda text: "\n" + text.replace("\\", "\\\\") + "\n\\.\n")
statements_with_rest = st.one_of(
    st.tuples(st.lists(words).map(lambda each: f"SELECT {' '.join(each)};"), st.just("\n-- it's; over\n")),
    st.tuples(st.just("COPY t (v) FROM stdin;"), rows | st.just("\n\\.\n")),
    st.tuples(st.just("\\connect shop\n"), st.just("")),
)


def sample(name):
    return (Path(__file__).with_name("samples") / name).read_bytes()


def pieces(text, size):
    return (text[at : at + size] for at in range(0, len(text), size))


def split(text, size=1 << 16):
    splitter = Splitter()
    parts = [*(part for piece in pieces(text, size) for part in splitter.feed(piece)), *splitter.end()]
    assert splitter.is_whole
    assert b"".join(part.text for part in parts) == text + b"\n"
    return [part.text for part in parts if part.is_statement]


def edited(dump, size=1 << 16):
    editor = StagedDump()
    text = b"".join(map(editor.feed, pieces(dump, size))) + editor.end()
    return text.replace(editor.name, b"scratch"), editor.is_atomic


@given(st.lists(statements_with_rest, max_size=5), st.integers(1, 50))
def test_a_script_is_split_at_its_statements(script, size):
    text = "".join(statement + rest for statement, rest in script)
    assert split(text.encode(), size) == [statement.encode() for statement, _ in script]


@pytest.mark.parametrize("name", ["cluster.sql", "converted.sql"])
def test_a_dump_names_no_present_database_or_password_before_the_swap(name):
    text, is_atomic = edited(sample(name))
    assert is_atomic
    assert edited(sample(name), 7) == (text, True)
    statements = split(text[: text.index(b"\\connect scratch\n")])
    assert not [each for each in statements if each.startswith((b"DROP ", b"UPDATE ", b"ALTER ROLE "))]
    named = [each for each in statements if each.startswith((b"\\connect ", b"CREATE DATABASE "))]
    assert named
    assert all(b" scratch" in each for each in named)


def test_what_only_looks_like_a_statement_is_not_edited():
    lookalike = b"-- PostgreSQL database dump\nDROP DATABASE shop;\nALTER DATABASE shop OWNER TO shop;\n"
    table = b"COPY public.t (v) FROM stdin;\n%b\n%b\\.\n" % (b"x" * 3000, lookalike)
    function = b"CREATE FUNCTION f() AS $$\n%b\\connect shop\n$$;\n" % lookalike
    assert function + table in edited(sample("cluster.sql") + function + table, 7)[0]


@pytest.mark.parametrize("ending", [b"SELECT 'a;", b"SELECT 1", b"COPY t (v) FROM stdin;\nrow"])
def test_a_dump_that_ends_within_a_statement_is_not_put_in_place(ending):
    text, _ = edited(sample("cluster.sql") + ending)
    assert LOADED not in text
    assert b"RAISE" in split(text)[-1]


def test_a_dump_that_drops_no_database_is_not_called_atomic():
    assert not edited(sample("converted.sql").replace(b"DROP DATABASE", b"-- "))[1]


@pytest.mark.parametrize(
    "dump", [b"--\n-- A dump of another kind of database;\n'", b"PGDMP", HEADER[:5], b""]
)
async def test_other_input_passes_unchanged(dump):
    async def stream():
        for piece in pieces(dump, 1):
            yield piece

    assert b"".join([piece async for piece in staged(stream(), stops_at_errors=True)]) == dump
