"""The fixture `etcd` for pytest. A test that takes it runs with each seed, and fails if it makes a mistake."""

import re
import shlex
import warnings
import zlib
from collections.abc import Generator, Iterator

import pytest

from . import Session, report_callers

_SESSION = pytest.StashKey[Session]()


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("detcd", "etcd with fault injection")
    group.addoption("--etcd-seeds", default="3", metavar="N|A..B", help="seeds for each test using etcd (default: 3)")
    group.addoption("--etcd-args", default="", metavar="FLAGS", help="extra flags for `jepsen-like serve`")
    group.addoption("--etcd-out", default="etcd-reports", metavar="DIR", help="directory for the reports")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "detcd_seed" in metafunc.fixturenames:
        text = metafunc.config.getoption("--etcd-seeds")
        bounds = re.fullmatch(r"\s*(?:(\d+)\.\.)?(\d+)\s*", text)
        seeds = range(int(bounds[1] or 0), int(bounds[2])) if bounds else range(0)
        if not seeds:
            raise pytest.UsageError(f"--etcd-seeds {text}: expected a number such as 20, or a range such as 7..8")
        metafunc.parametrize("detcd_seed", seeds, ids=[f"seed{seed}" for seed in seeds])


@pytest.fixture
def etcd(detcd_seed: int, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Session]:
    """Three members with faults. It has `endpoints`, `host` and `port`, and sets ETCD_ENDPOINTS."""
    report_callers()
    test = re.sub(r"[^\w.]+", "-", request.node.name).strip("-")[:100]
    # Tests of different files may have the same name.
    name = f"{test}-{zlib.crc32(request.node.nodeid.encode()):08x}"
    out = request.config.rootpath / request.config.getoption("--etcd-out") / name
    session = Session(detcd_seed, out, shlex.split(request.config.getoption("--etcd-args")))
    request.node.stash[_SESSION] = session
    for variable in ("ETCD_ENDPOINTS", "ETCDCTL_ENDPOINTS"):
        monkeypatch.setenv(variable, ",".join(session.endpoints))
    yield session
    session.end()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    session = item.stash.get(_SESSION, None)
    if session is None:
        return (yield)
    try:
        yield
    except Exception:
        item.add_report_section("call", "etcd", session.end().text)
        raise
    verdict = session.end()
    if verdict.code != 0:
        pytest.fail(verdict.text, pytrace=False)
    if verdict.has_questions:
        warnings.warn(pytest.PytestWarning(verdict.text), stacklevel=1)
