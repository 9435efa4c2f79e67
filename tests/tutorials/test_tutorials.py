"""Runs the `console` blocks of each tutorial in one shell, and compares the output with the page.

Numbers, IDs and spacing may differ. A line `…` stands for any lines. UPDATE=1 rewrites the output that differs.
The programs are those in target/debug, or in the directory DETCD_BIN.
"""

import os
import re
import signal
import socket
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
# A command with its continuation lines, and its output.
STEP = re.compile(r"^\$ (.*\n(?:> .*\n)*)((?:(?!\$ |```).*\n)*)", re.MULTILINE)
END = "end of a step\n"


def shape(text):
    text = re.sub(r"\b[0-9a-f]*\d[0-9a-f]*\b|\d+", "0", text)
    return re.sub(r" +", " ", re.sub(r"0([.,]0)+", "0", text))


def matches(expected, actual):
    return re.fullmatch("(?:.*\n)*".join(map(re.escape, shape(expected).split("…\n"))), shape(actual))


def free_ports():
    """Yields numbers to which a member's digit can be appended."""
    for prefix in range(2379, 3200):
        with suppress(OSError):
            with ExitStack() as sockets:
                for member in (1, 2, 3):
                    sockets.enter_context(socket.create_server(("127.0.0.1", prefix * 10 + member)))
            yield str(prefix)


def run(commands, directory):
    ports = dict(zip(("2379", "2380"), free_ports(), strict=False))
    # The shell's own messages, such as "Killed", come at any time.
    script = "".join(f"{{ {command}}} 2>&1\ndisown -a; echo {END}" for command in commands)
    script = re.sub("|".join(ports), lambda port: ports[port[0]], script)
    programs = Path(os.environ.get("DETCD_BIN", ROOT / "target/debug")).resolve()
    env = {"PATH": f"{programs}:{os.environ['PATH']}", "TZ": "UTC"}
    with subprocess.Popen(
        ["bash", "-c", script], cwd=directory, env=env, stdout=subprocess.PIPE, start_new_session=True
    ) as shell:
        try:
            return shell.communicate(timeout=600)[0].decode().split(END)[:-1]
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


@pytest.mark.parametrize("name", ["first-cluster", "first-bug"])
def test_tutorial(name, tmp_path):
    page = ROOT / f"docs/tutorials/{name}.md"
    text = page.read_text(encoding="utf-8")
    steps = list(STEP.finditer(text))
    assert steps
    outputs = run([step[1].replace("\n> ", "\n") for step in steps], tmp_path)
    wrong = [(step, output) for step, output in zip(steps, outputs, strict=True) if not matches(step[2], output)]
    if os.environ.get("UPDATE"):
        for step, output in reversed(wrong):
            text = text[: step.start(2)] + output + text[step.end(2) :]
        page.write_text(text, encoding="utf-8")
    else:
        assert not wrong, "".join(f"\n$ {step[1]}{output}-- the page has:\n{step[2]}" for step, output in wrong)


def test_other_words_do_not_match():
    assert matches("took 1.5 s at 9f3a\n…\nOK\n", "took 12 s at c0ffee\nmore\nOK\n")
    assert not matches("OK\n", "Error\n")
    assert not matches("", "Error\n")
    assert not matches("…\nOK\n", "OK\nError\n")
