"""The same requests are a mistake in an idle process, but not in a process that cannot run."""

import json
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the threads of another process")
def test_a_stale_gateway_cache_is_blamed_unless_its_process_was_stopped(tmp_path):
    serve = ["jepsen-like", "serve", "--members=1", "--seed=1", "--faults=compaction,late-watch"]
    follower = [sys.executable, Path(__file__).with_name("follower.py")]
    modes = ("idle", "stopped")
    sessions = [subprocess.Popen([*serve, "--out", tmp_path / mode, "--", *follower, mode]) for mode in modes]
    assert [session.wait() for session in sessions] == [1, 0]
    for mode, rules in zip(modes, ({"missed-events"}, set()), strict=True):
        record = (tmp_path / mode / "record.txt").read_text()
        assert "FAULT  compaction" in record and "FAULT  late-watch" in record
        report = json.loads((tmp_path / mode / "findings.json").read_text())
        assert {finding["rule"] for finding in report["findings"] + report["questions"]} == rules
    assert "; stalled for" in (tmp_path / "stopped/summary.txt").read_text()
