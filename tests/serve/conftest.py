"""Tests of `jepsen-like serve` and its pytest plugin. BIN is the directory of the binaries (default: target/debug)."""

import os
from pathlib import Path

import pytest

pytest_plugins = ["pytester"]

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(os.environ.get("BIN", ROOT / "target/debug")).resolve()


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    for name in ("etcd", "etcdctl", "jepsen-like"):
        assert (BIN / name).is_file(), f"build {BIN / name} first"
    monkeypatch.setenv("PATH", str(BIN), prepend=os.pathsep)
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "packaging/python"), prepend=os.pathsep)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for variable in ("ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"):
        monkeypatch.setenv(variable, "60s")
