"""The process group, terminal and verdict of a session."""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import termios
from xml.etree import ElementTree

import pytest

SERVE = ["jepsen-like", "serve", "--members=1", "--faults=none", "--out=out"]
#: Starts a worker that ignores SIGTERM and SIGHUP, and holds the FIFO open for as long as it lives.
WORKER = "etcdctl put a 1; exec 3>fifo; trap '' TERM HUP; sleep 300 & trap - TERM HUP; echo started >&3; "
PATIENCE = 120


def read(descriptor):
    assert select.select([descriptor], [], [], PATIENCE)[0], "neither output nor its end arrived"
    return os.read(descriptor, 1)


def expect(descriptor, text):
    seen = b""
    while not seen.endswith(text):
        byte = read(descriptor)
        assert byte, seen
        seen += byte


@pytest.fixture(autouse=True)
def fifo(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkfifo("fifo")
    descriptor = os.open("fifo", os.O_RDONLY | os.O_NONBLOCK)
    yield descriptor
    os.close(descriptor)


@contextlib.contextmanager
def serve(script, *flags, prefix=(), **streams):
    command = [*prefix, *SERVE, *flags, "--", "sh", "-c", script]
    with subprocess.Popen(command, start_new_session=True, **streams) as process:
        try:
            yield process
        finally:
            process.terminate()


@pytest.mark.parametrize(
    ("script", "flags", "sent", "code"),
    [
        ("exit 0", [], None, 0),
        ("wait", [], signal.SIGTERM, 3),
        ("wait", [], signal.SIGKILL, -signal.SIGKILL),
        ("wait", ["--seeds=1"], signal.SIGINT, 2),
    ],
)
def test_workers_end_with_the_session(fifo, script, flags, sent, code):
    with serve(WORKER + script, *flags) as process:
        expect(fifo, b"started\n")
        if sent:
            process.send_signal(sent)
        assert process.wait(PATIENCE) == code
    assert read(fifo) == b""


def test_the_first_failure_ends_the_workers_of_other_seeds(fifo, tmp_path):
    script = '[ "$JEPSEN_LIKE_SEED" = 0 ] || wait; until [ -e go ]; do sleep 0.1; done; exit 1'
    with serve(WORKER + script, "--seeds=2", "--jobs=2") as process:
        expect(fifo, b"started\n" * 2)
        (tmp_path / "go").touch()
        assert process.wait(PATIENCE) == 3
    assert read(fifo) == b""


def test_a_timeout_ends_the_workers(tmp_path):
    with serve("sleep 300 & wait", "--timeout=1", stdout=subprocess.PIPE) as process:
        # A surviving worker would keep the pipe open.
        assert b"Stopped by the --timeout of 1 s" in process.communicate(timeout=PATIENCE)[0]
    assert json.loads((tmp_path / "out/findings.json").read_text())["timed_out"]


@pytest.mark.parametrize("reads", [False, True])
def test_a_command_reads_its_terminal_and_gets_ctrl_c(fifo, reads):
    keyboard, terminal = os.openpty()
    control = "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY); os.execvp(sys.argv[1], sys.argv[1:])"
    line = "stty -echo; read line" if reads else "line=hello"
    script = f"{WORKER}{line}; trap 'exit 0' INT; echo got $line; while :; do sleep 0.1; done"
    with serve(script, prefix=[sys.executable, "-c", control], stdin=terminal, stdout=terminal) as process:
        expect(fifo, b"started\n")
        os.write(keyboard, b"hello\n")
        expect(keyboard, b"got hello")
        os.write(keyboard, b"\x03")
        expect(keyboard, b"report: ")
        assert process.wait(PATIENCE) == 0
    assert read(fifo) == b""
    assert termios.tcgetattr(keyboard)[3] & termios.ECHO
    os.close(keyboard)
    os.close(terminal)


def test_failed_requests_give_no_verdict_in_any_format(tmp_path):
    with serve("! etcdctl put --lease=1 a 1", "--seeds=1", stdout=subprocess.PIPE, text=True) as process:
        console = process.communicate(timeout=PATIENCE)[0]
    assert process.returncode == 2
    out, counts = tmp_path / "out", "requests: 0 ok, 1 failed, 0 unknown, 0 not judged; faults injected: 0"
    for text in (console, (out / "report.html").read_text()):
        assert counts in text and "no verdict" in text.lower()
    junit = ElementTree.parse(out / "junit.xml")
    assert junit.findtext(".//system-out") == counts and junit.findall(".//error")
    for name in ("findings.json", "summary.json"):
        assert json.loads((out / name).read_text())["basis"]["failed"] == 1
