"""Runs small test suites with the pytest plugin."""

import textwrap

import pytest

HEADER = """
import os, subprocess, pytest

def ctl(*words):
    endpoints = os.environ["ETCDCTL_ENDPOINTS"]
    assert endpoints.startswith("http://127.0.0.1:")
    return subprocess.check_output(["etcdctl", *words], text=True)

def fail_a_request():
    with pytest.raises(subprocess.CalledProcessError):
        ctl("put", "--lease=1", "a", "1")
"""


@pytest.fixture
def run(pytester):
    def run(*modules, seeds=1, fixtures=""):
        plugin = "import detcd\ndetcd.program = str\npytest_plugins = ['detcd.plugin']\n"
        pytester.makeconftest(plugin + HEADER + textwrap.dedent(fixtures))
        pytester.makepyfile(**{f"test_{n}": HEADER + textwrap.dedent(text) for n, text in enumerate(modules)})
        return pytester.runpytest_subprocess(f"--etcd-seeds={seeds}", "--etcd-args=--faults=none --members=1")

    return run


def test_fixtures_clean_up_and_each_test_has_new_members(run):
    result = run("""
        @pytest.fixture(autouse=True)
        def unrelated():
            yield
            ctl("put", "left", "behind")
        @pytest.fixture
        def store(etcd):
            yield
            ctl("del", "a")
        def test_first(store): ctl("put", "a", "1")
        def test_second(etcd): assert not ctl("get", "left")
    """)
    result.assert_outcomes(passed=2, warnings=0)


@pytest.mark.parametrize(("scope", "clusters"), [("module", 4), ("session", 2)])
def test_a_wider_fixture_shares_the_members_of_a_seed(run, pytester, scope, clusters):
    fixtures = f"""
        @pytest.fixture(scope="{scope}")
        def client(etcd):
            yield ctl
            ctl("del", "a")
    """
    module = """
        def test_write(client): client("put", "a", "1")
        def test_without_etcd(): assert "ETCD_ENDPOINTS" not in os.environ
        def test_read(etcd, client): assert client("get", "a")
        def test_without_requests(client): pass
    """
    run(module, module, seeds=2, fixtures=fixtures).assert_outcomes(passed=14, warnings=0)
    assert len(list(pytester.path.glob("etcd-reports/*/findings.json"))) == clusters


def test_each_test_has_one_outcome(run):
    result = run("""
        def test_without_requests(etcd, detcd_seed): assert detcd_seed == 0
        def test_skipped(etcd): pytest.skip()
        def test_assertion(etcd): assert ctl("get", "a")
        def test_verdict(etcd): fail_a_request()
        @pytest.mark.xfail(strict=True)
        def test_expected(etcd): fail_a_request()
        class TestOwnFixture:
            @pytest.fixture
            def etcd(self): return 7
            def test_it(self, etcd): assert etcd == 7
    """)
    result.assert_outcomes(passed=2, skipped=1, failed=2, xfailed=1, warnings=1)
    result.stdout.fnmatch_lines(["requests: 1 ok, 0 failed*", "requests: 0 ok, 1 failed*", "*nothing was judged"])


def test_a_shared_verdict_belongs_to_its_seed(run):
    module = """
        @pytest.fixture(scope="module")
        def seed(etcd): return etcd.seed
        def test_first(seed): ctl("get", "a") if seed else fail_a_request()
        @pytest.mark.xfail
        def test_last(seed): assert False
    """
    result = run(module, seeds=2)
    result.assert_outcomes(passed=2, xfailed=2, errors=1)
    result.stdout.fnmatch_lines(["*teardown of test_last?seed0?*", "*shared this etcd (module scope)*"])
