"""What a bundle keeps of texts, log lines and settings."""

import json
import logging

import pytest

from cluster.telemetry.logs import JSONFormatter, TextFormatter
from shoal.tools.support import log_sources
from shoal.tools.support.bundle import Bundle
from shoal.tools.support.log_lines import shareable
from shoal.tools.support.phrases import own_words
from shoal.tools.support.settings import add_settings, flags_in


@pytest.mark.parametrize(
    "secret",
    [
        "hunter2",
        "483920",
        "correct horse battery staple",
        "https://web:pw@web/x",
        "KEY=web",
        "`sh -c web`",
        '"shoald is up',
    ],
)
def test_a_text_keeps_only_shoals_wording(secret):
    assert own_words(f"the manager can't run: {secret}", ["web"]) == "the manager can't run: […]"


@pytest.mark.parametrize(
    "fields",
    [
        'msg="HAProxy has ended unexpectedly at least 3 times within an hour"',
        'msg="shoald has ended unexpectedly at least 3 times within an hour"',
        'msg="HAProxy has ended with signal 9 (Killed)"',
        'msg="the disk is too full for new tasks" contents="2.6 GiB volumes, 1 MiB images and build steps"',
    ],
)
def test_shoals_own_terms_are_kept(fields):
    line = f"time=1 level=warn logger=shoal {fields}"
    assert list(shareable([line])) == [line]


def test_names_and_system_errors_are_kept():
    text = "volume db is not stopped: [Errno 28] No space left on device"
    assert own_words(text, ["db"]) == text


@pytest.mark.parametrize("formatter", [TextFormatter(), JSONFormatter()])
def test_a_record_keeps_listed_fields_and_frames(formatter):
    with pytest.raises(KeyError) as raised:
        raise KeyError("hunter2")
    record = {"name": "shoal.daemon", "levelname": "INFO", "msg": "shoald is up", "stack": "shop"}
    record |= {
        "said": "hunter2",
        "address": "u:hunter2@host",
        "exc_info": (KeyError, raised.value, raised.tb),
    }
    whole = formatter.format(logging.makeLogRecord(record))
    (line,) = shareable([whole])
    assert 'msg="shoald is up" stack=shop said=[…] address=[…]' in line
    assert "test_allow_lists.py, line" in line
    assert "KeyError: […]" in line
    torn = [part for at in range(len(whole)) for part in (whole[:at], whole[at:])]
    assert [each for each in shareable(torn) if "hunter" in each] == []


def test_an_applications_traceback_is_left_out():
    lines = ['  File "/app/hunter2.py", line 3, in hunter2', "    x = hunter2", "HunterError: hunter2"]
    assert "unter" not in "".join(shareable(lines))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_only_the_end_of_a_log_is_read(tmp_path, encoding):
    lines = [str(each) for each in range(10_005)]
    (tmp_path / "log").write_text("\r\n".join(lines), encoding)
    assert log_sources.from_file(tmp_path / "log") == lines[5:]


def test_settings_show_only_listed_and_valid_values(tmp_path):
    (file := tmp_path / "daemon.json").write_text('{"mtu": 1400, "bip": "hunter2",\n"hunter2": 1}')
    flags = flags_in(["shoald", "-D", "--http-proxy", "hunter2", "--log-level=warn"])
    add_settings(bundle := Bundle(), flags, file)
    assert json.loads(bundle.files["settings.json"]) == {
        "Flags": {"debug": True, "http-proxy": "[…]", "log-level": "warn"},
        "File": {"mtu": 1400, "bip": "invalid: […]", "unknown key in line 2": "[…]"},
    }
