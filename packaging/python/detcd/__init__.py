"""Starts an etcd that fails, for the tests of an application, and tells what the application did wrong."""

import importlib.metadata
import json
import os
import subprocess
import urllib.parse
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .callers import report_callers

__all__ = ["Session", "Verdict", "program", "report_callers"]


def program(name: str) -> str:
    """The path of etcd, etcdctl, etcdutl or jepsen-like, also if the environment is not on PATH."""
    for file in importlib.metadata.files("detcd") or []:
        if file.name == name:
            return str(Path(file.locate()).resolve())
    raise FileNotFoundError(f"the package detcd has no program {name}")


@dataclass(frozen=True)
class Verdict:
    """The result of a session. `code` is the exit code of `jepsen-like serve`: 0 if no mistake was found."""

    code: int
    text: str
    has_questions: bool
    #: Whether `code` is 2 only because the application made no request.
    is_unused: bool = False


class Session:
    """Running members behind proxies with the faults of a seed. `arguments` are those of `jepsen-like serve`."""

    def __init__(self, seed: int, out: str | os.PathLike[str], arguments: Sequence[str] = ()) -> None:
        self.seed, self.out = seed, Path(out)
        command = [program("jepsen-like"), "serve", "--end-with-parent", f"--seed={seed}", f"--out={out}", *arguments]
        self._verdict: Verdict | None = None
        # In a session of their own, the members survive Ctrl-C until the fixtures have cleaned up.
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        assert self._process.stdout is not None
        self._output = self._process.stdout
        before = ""
        for line in self._output:
            if line.startswith("ETCD_ENDPOINTS="):
                #: The URLs of all members.
                self.endpoints = line.strip().removeprefix("ETCD_ENDPOINTS=").split(",")
                break
            before += line
        else:
            self._output.close()
            self._process.wait()
            raise RuntimeError(f"etcd did not start:\n{before}")
        first = urllib.parse.urlsplit(self.endpoints[0])
        #: The address of the first member.
        self.host, self.port = first.hostname, first.port

    def end(self) -> Verdict:
        """Stops the members and judges the requests. Further calls return the same verdict."""
        if self._verdict is None:
            self._process.terminate()
            with self._output:
                lines = [line for line in self._output if not line.startswith(("ETCDCTL_ENDPOINTS=", "serving with"))]
            code, findings = self._process.wait(), self.out / "findings.json"
            report = json.loads(findings.read_bytes()) if findings.exists() else {}
            is_unused = (report.get("not_judged") or "").startswith("no request arrived")
            self._verdict = Verdict(code, "".join(lines), bool(report.get("questions")), is_unused)
        return self._verdict
