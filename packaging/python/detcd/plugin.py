"""The fixture `etcd` for pytest. A test that takes it runs with each seed, and fails if it makes a mistake."""

import functools
import re
import shlex
import warnings
import zlib
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from typing import cast

import pytest
from _pytest.fixtures import SubRequest
from _pytest.runner import runtestprotocol

from . import Session, Verdict, report_callers


@dataclass
class _Running:
    request: SubRequest
    #: Set after the teardown of all fixtures that use the session.
    verdict: Verdict | None = None


_SCOPES = ("function", "class", "module", "package", "session")
_RUNNING = pytest.StashKey[_Running]()
#: Whether the test function returned.
_PASSED = pytest.StashKey[bool]()
#: The scope of the session whose verdict failed the test's teardown.
_FAILED_SCOPE = pytest.StashKey[str]()


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("detcd", "etcd with fault injection")
    group.addoption("--etcd-seeds", default="3", metavar="N|A..B", help="seeds for each test using etcd (default: 3)")
    group.addoption("--etcd-args", default="", metavar="FLAGS", help="extra flags for `jepsen-like serve`")
    group.addoption("--etcd-out", default="etcd-reports", metavar="DIR", help="directory for the reports")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "_detcd" in metafunc.fixturenames:
        text = metafunc.config.getoption("--etcd-seeds")
        bounds = re.fullmatch(r"\s*(?:(\d+)\.\.)?(\d+)\s*", text)
        seeds = range(int(bounds[1] or 0), int(bounds[2])) if bounds else range(0)
        if not seeds:
            raise pytest.UsageError(f"--etcd-seeds {text}: expected a number such as 20, or a range such as 7..8")
        # pytest has no public list of the definitions of a test's fixtures.
        fixtures = [definitions[-1] for definitions in metafunc._arg2fixturedefs.values() if definitions]
        users = [fixture for fixture in fixtures if "etcd" in fixture.argnames]
        scope = max((user.scope for user in users), key=_SCOPES.index, default=None) or "function"
        params = [pytest.param(_interned(seed, scope), id=f"seed{seed}") for seed in seeds]
        metafunc.parametrize("etcd", params, indirect=True, scope=scope)


@functools.cache
def _interned(seed: int, scope: str) -> tuple[int, str]:
    """Older versions of pytest reuse a fixture only if its parameter is the same object."""
    return seed, scope


def _param(item: pytest.Item | None) -> tuple[int, str] | None:
    """The seed and scope of a test's etcd, or None if the test does not use the fixture."""
    if isinstance(item, pytest.Function) and "_detcd" in item.fixturenames and hasattr(item, "callspec"):
        return cast(tuple[int, str], item.callspec.params["etcd"])
    return None


@pytest.fixture(scope="session")
def _detcd() -> None:
    """Distinguishes the users of this plugin from the users of another fixture named `etcd`."""
    report_callers()


@pytest.fixture(scope="session")
def etcd(_detcd: None, request: SubRequest) -> Iterator[Session]:
    """Three members with faults. It has `endpoints`, `host` and `port`, and sets ETCD_ENDPOINTS.

    Each test gets new members, unless it uses them through a fixture with a wider scope.
    """
    if not hasattr(request, "param"):
        pytest.fail("etcd needs a seed: make it an argument of a pytest test or fixture", pytrace=False)
    config, first, (seed, _) = request.config, request._pyfuncitem, request.param
    test = re.sub(r"[^\w.]+", "-", first.name).strip("-")[:100]
    # Tests of different files may have the same name.
    out = config.rootpath / config.getoption("--etcd-out") / f"{test}-{zlib.crc32(first.nodeid.encode()):08x}"
    session = Session(seed, out, shlex.split(config.getoption("--etcd-args")))
    config.stash[_RUNNING] = running = _Running(request)
    with pytest.MonkeyPatch.context() as patch:
        for variable in ("ETCD_ENDPOINTS", "ETCDCTL_ENDPOINTS"):
            patch.setenv(variable, ",".join(session.endpoints))
        yield session
    running.verdict = session.end()


@pytest.fixture
def detcd_seed(etcd: Session, request: SubRequest) -> int:
    """The seed of the test's etcd."""
    return int(request.node.callspec.params["etcd"][0])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    item.stash[_PASSED] = False
    yield
    item.stash[_PASSED] = True


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, None, None]:
    running = item.config.stash.get(_RUNNING, None)
    if running is None:
        return (yield)
    try:
        yield
        if running.verdict is None and _param(nextitem) != running.request.param:
            # pytest would end a shared session only during the setup of a test with another seed.
            running.request._fixturedef.finish(running.request)
    except BaseException:
        if running.verdict:
            item.add_report_section("teardown", "etcd", running.verdict.text)
        raise
    finally:
        if running.verdict:
            del item.config.stash[_RUNNING]
    if running.verdict:
        _report(item, running.verdict, running.request.scope)


def _report(item: pytest.Item, verdict: Verdict, scope: str) -> None:
    is_shared = scope != "function"
    text = f"All tests that shared this etcd ({scope} scope):\n{verdict.text}" if is_shared else verdict.text
    if not is_shared and not item.stash.get(_PASSED, False):
        item.add_report_section("teardown", "etcd", text)
    elif verdict.is_unused:
        warnings.warn(pytest.PytestWarning("etcd got no request, so nothing was judged"), stacklevel=1)
    elif verdict.code != 0:
        item.stash[_FAILED_SCOPE] = scope
        pytest.fail(text, pytrace=False)
    elif verdict.has_questions:
        warnings.warn(pytest.PytestWarning(text), stacklevel=1)


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Delays a test's reports until its teardown has the verdict, so that a test with a mistake never counts as passed.

    If another plugin runs the test, the verdict remains an error of the teardown.
    """
    if _param(item) is None:
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    *_, call, teardown = reports = runtestprotocol(item, log=False, nextitem=nextitem)
    if scope := item.stash.get(_FAILED_SCOPE, None):
        xfail_reason = vars(teardown).pop("wasxfail", None)
        if scope == "function":
            call.outcome, call.longrepr = teardown.outcome, teardown.longrepr
            teardown.outcome, teardown.longrepr = "passed", None
            vars(call).pop("wasxfail", None)
            if xfail_reason is not None:
                call.wasxfail = xfail_reason
        else:
            # An xfail mark on the last test does not cover the mistakes of the other tests.
            teardown.outcome = "failed"
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True
