"""Evaluates every alert and panel in a Prometheus that scrapes detcd and etcd. Run by monitoring.sh.

Ranges are shortened and `for` is ignored, so that a fault shows within seconds. Thresholds are unchanged.
"""

import json
import math
import re
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import yaml
from cluster import HTTP, Cluster, repeating, running

EXAMPLES = Path(__file__).resolve().parents[2] / "docs/examples"
RANGE_SECONDS = 12
# Longer than the 72 s between two probes of the archive.
TIMEOUT_SECONDS = 100
METRIC = re.compile(r"\b((?:etcd|grpc_server|process)_\w+)(?:\{([^}]*)\})?|\b(up)\{([^}]*)\}")
# Panels of lag and trouble. On a healthy cluster, etcd's are nonzero only by the chance of a scrape's timing.
MAY_BE_ZERO = re.compile(r"- etcd_server_proposals_applied|pending|slow_watcher|heartbeat_send_failures")
# These alerts need days or gigabytes. alerts.yml tests the rules; here, their inputs must be plausible.
NOT_PROVOKED = {
    "EtcdCertificateExpires": "(etcd_tls_cert_expiry_timestamp_seconds - time()) / 86400 > 360 < 370",
    "EtcdMemoryLow": "etcd_server_memory_index_bytes / etcd_server_memory_index_limit_bytes > 0 < 1",
    "EtcdMemberOutgrown": "etcd_server_outgrown == 0",
    "EtcdShedsRequests": "etcd_server_load_shed_requests_total == 0",
    "EtcdDiskLow": "etcd_disk_budget_needed_bytes / etcd_disk_budget_capacity_bytes > 0 < 1",
    "EtcdArchiveFullCopyIsOld": "abs(time() - etcd_server_archive_last_full_copy_timestamp_seconds) < 600",
    "EtcdArchiveNotAudited": "abs(time() - etcd_server_archive_last_audit_timestamp_seconds) < 60",
    "etcdDatabaseHighFragmentationRatio": "etcd_mvcc_db_total_size_in_use_in_bytes == etcd_mvcc_db_total_size_in_bytes",
}


def queries(document: Any) -> Iterator[dict[str, str]]:
    if isinstance(document, dict):
        yield from [document] if "expr" in document else queries(list(document.values()))
    elif isinstance(document, list):
        for child in document:
            yield from queries(child)


class Check:
    def __init__(self, directory: Path, port: int) -> None:
        self.address = f"127.0.0.1:{port}"
        rules = [directory / "alerts.json", EXAMPLES / "etcd-alerts.yml"]
        dashboards = [directory / "panels.json", EXAMPLES / "etcd-dashboard.json"]
        self.alerts = list(queries([yaml.safe_load(path.read_text()) for path in rules]))
        self.panels = {query["expr"] for query in queries([json.loads(path.read_text()) for path in dashboards])}
        self.unprovoked = {alert["alert"] for alert in self.alerts} - set(NOT_PROVOKED)
        self.has_failed = False

    def values(self, cluster: Cluster, query: str) -> list[float]:
        query = re.sub(r"\$cluster|\$job", cluster.job, query).replace("$instance", ".*")
        query = re.sub(r"\[(\d+[smh]|\$__rate_interval)\]", f"[{RANGE_SECONDS}s]", query)
        query = query.replace("[15m:1m]", f"[{RANGE_SECONDS}s:1s]").replace("4*60*60", str(RANGE_SECONDS))
        query = METRIC.sub(lambda m: f'{m[1] or m[3]}{{job="{cluster.job}",{m[2] or m[4] or ""}}}', query)
        with HTTP.open(f"http://{self.address}/api/v1/query?{urlencode({'query': query})}", timeout=60) as response:
            values = [float(series["value"][1]) for series in json.load(response)["data"]["result"]]
        return [value for value in values if math.isfinite(value)]

    def expect(self, claim: str, find_problems: Callable[[], list[str]]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (problems := find_problems()) and time.monotonic() < deadline:
            time.sleep(3)
        print(f"{'FAILED' if problems else 'ok'}: {claim}", *problems, sep="\n  ", flush=True)
        self.has_failed |= bool(problems)

    def fires(self, clusters: list[Cluster], names: str) -> None:
        """Each rule with one of these names must fire at least once on each cluster."""
        self.unprovoked -= set(names.split())
        rules = [alert for alert in self.alerts if alert["alert"] in names.split()]
        assert {rule["alert"] for rule in rules} == set(names.split()), names
        silent = [(cluster, rule) for cluster in clusters for rule in rules]

        def find_silent() -> list[str]:
            silent[:] = [(cluster, rule) for cluster, rule in silent if not self.values(cluster, rule["expr"])]
            return [f"{cluster.job}: {rule['alert']}" for cluster, rule in silent]

        self.expect(f"firing on {' and '.join(cluster.job for cluster in clusters)}: {names}", find_silent)

    def is_quiet(self, cluster: Cluster) -> None:
        claim = f"none of {len(self.alerts)} alerts fires"
        self.expect(claim, lambda: [rule["alert"] for rule in self.alerts if self.values(cluster, rule["expr"])])

    def dead_panels(self, ours: Cluster, real: Cluster) -> list[str]:
        results = [(query, self.values(ours, query), self.values(real, query)) for query in self.panels]
        return [
            f"{query}: {got}, etcd: {want}"
            for query, got, want in results
            if not got or (any(want) and not any(got) and not MAY_BE_ZERO.search(query))
        ]


def on_each(clusters: list[Cluster], fault: Callable[[Cluster], AbstractContextManager[None]]) -> ExitStack:
    stack = ExitStack()
    for cluster in clusters:
        stack.enter_context(fault(cluster))
    return stack


def slow_cluster(check: Check, both: list[Cluster]) -> None:
    with on_each(both, lambda cluster: cluster.inject("fsync,fdatasync", "delay_exit=1100000")):
        check.fires(both, "etcdHighFsyncDurations etcdHighCommitDurations EtcdSlowDisk")
    for cluster in both:
        cluster.peer_delay = 0.3
    check.fires(both, "etcdMemberCommunicationSlow etcdGRPCRequestsSlow")
    with on_each(both, lambda cluster: repeating(cluster.abandon_put, 0)):
        check.fires(both, "etcdHighNumberOfFailedProposals")
    for cluster in both:
        cluster.peer_delay = 0
    with on_each(both, lambda cluster: repeating(cluster.move_leader, 1)):
        check.fires(both, "etcdHighNumberOfLeaderChanges EtcdLeaderChangesOften")


def broken_storage(check: Check, ours: Cluster, archive: Path) -> None:
    segments = [f"-P{path}" for path in (ours.directory / "m0/member/wal").glob("*.wal")]
    with ours.inject("write,pwrite64,writev,pwritev", "error=ENOSPC", *segments):
        check.fires([ours], "EtcdDiskFull")
    shutil.rmtree(archive, ignore_errors=True)
    archive.mkdir(exist_ok=True)
    check.fires([ours], "EtcdArchiveWasDamaged EtcdArchiveHasGap")
    # With a file in place of the directory, every operation fails, also for root.
    archive.rename(archive.with_suffix(".old"))
    archive.touch()
    with repeating(ours.move_leader, 4):
        check.fires([ours], "EtcdArchiveLags EtcdArchiveUnusable")


def outage(check: Check, both: list[Cluster]) -> None:
    with on_each(both, lambda cluster: repeating(cluster.fill, 0.2)):
        check.fires(both, "etcdExcessiveDatabaseGrowth etcdDatabaseQuotaLowSpace EtcdQuotaNearlyUsed EtcdAlarm")
        check.fires(both, "etcdHighNumberOfFailedGRPCRequests")
    for cluster in both:
        cluster.members[2].kill()
    check.fires(both, "etcdMembersDown EtcdMembersDown")
    # A deleted pod is no scrape target, so both alerts also rely on the peers' metrics.
    for query in "rate(etcd_network_peer_sent_failures_total[2m]) > 0.01", "etcd_network_active_peers == 0":
        check.alerts.append({"alert": "peerIsUnreachable", "expr": query})
    check.fires(both, "peerIsUnreachable")
    for cluster in both:
        cluster.members[1].kill()
    check.fires(both, "etcdInsufficientMembers etcdNoLeader EtcdQuorumAtRisk EtcdNoLeader")


def main(stack: ExitStack) -> bool:
    directory, our_etcd, real_etcd = Path(sys.argv[1]), sys.argv[2], sys.argv[3]
    ports, etcdctl = [int(port) for port in sys.argv[4:]], Path(real_etcd).with_name("etcdctl")
    ours, real = Cluster(directory / "detcd", etcdctl, ports[:9]), Cluster(directory / "etcd", etcdctl, ports[9:18])
    both, check, archive = [ours, real], Check(directory, ports[18]), directory / "archive"
    archive.mkdir()
    ours.start(
        stack, our_etcd, f"--archive={archive.as_uri()}", "--archive-interval=100ms", f"--memory-limit-bytes={1 << 30}"
    )
    real.start(stack, real_etcd)
    jobs = [{"job_name": cluster.job, "static_configs": [{"targets": cluster.endpoints}]} for cluster in both]
    config = directory / "prometheus.json"
    config.write_text(json.dumps({"global": {"scrape_interval": "3s"}, "scrape_configs": jobs}))
    flags = f"--config.file={config}", f"--storage.tsdb.path={directory}/tsdb", f"--web.listen-address={check.address}"
    log = directory / "prometheus.log"
    stack.enter_context(running(log, "prometheus", *flags))
    check.expect("Prometheus starts", lambda: [] if "ready to receive" in log.read_text() else [log.read_text()])
    check.expect("the clusters start", lambda: [it.job for it in both if not it.ctl("endpoint", "health", "--cluster")])
    for cluster in both:
        cluster.start_clients(stack)
    time.sleep(RANGE_SECONDS)

    claim = f"{len(check.panels)} panel queries have values, nonzero where etcd's are"
    check.expect(claim, lambda: check.dead_panels(ours, real))
    check.expect(
        "plausible inputs", lambda: [query for query in NOT_PROVOKED.values() if not check.values(ours, query)]
    )
    check.is_quiet(ours)
    slow_cluster(check, both)
    check.is_quiet(ours)
    broken_storage(check, ours, archive)
    outage(check, both)
    check.expect("every alert is covered", lambda: sorted(check.unprovoked))
    return check.has_failed


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    with ExitStack() as processes:
        sys.exit(main(processes))
