#!/usr/bin/env python3
"""Takes the Helm chart through its life cycle as real pods, while a client writes.

Needs helm, kubectl, a default storage class and a route to ClusterIPs; the values must not enable TLS.
Works in a new namespace, which stays after a failure. Exit codes: 0 all as expected, 1 a failure.
"""

import argparse
import base64
import contextlib
import http.client
import itertools
import json
import secrets
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

CHART = Path(__file__).resolve().parents[2] / "packaging/helm/etcd"
MEMBERS = "--selector=app.kubernetes.io/name=etcd"


class Failure(Exception):
    """A command, request or check failed."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def run(*command: str, stdin: str = "") -> str:
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    require(result.returncode == 0, f"{' '.join(command)}: {result.stdout}{result.stderr}")
    return result.stdout


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def is_ready(pod: Any) -> bool:
    containers = pod["status"].get("containerStatuses", [])
    return "deletionTimestamp" not in pod["metadata"] and any(container["ready"] for container in containers)


class Write(NamedTuple):
    key: str
    time: float
    cluster: int
    revision: int


class Client:
    """A client of the JSON gateway that records its acknowledged writes."""

    def __init__(self) -> None:
        self.address = ""
        self.password = ""
        self.token = ""
        self.writes: list[Write] = []

    def post(self, path: str, body: object, token: str = "", timeout: float = 2) -> Any:
        require(self.address, "there is no Service")
        try:
            with contextlib.closing(http.client.HTTPConnection(self.address, 2379, timeout=timeout)) as connection:
                connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token} if token else {})
                response = connection.getresponse()
                text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"{path}: {error}") from error
        require(response.status == 200, f"{path}: {text}")
        return json.loads(text)

    def call(self, path: str, **body: object) -> Any:
        try:
            return self.post(path, body, self.token)
        except Failure:
            if not self.password:
                raise
        self.token = self.post("auth/authenticate", {"name": "root", "password": self.password}, timeout=20)["token"]
        return self.post(path, body, self.token)

    def write_forever(self) -> None:
        for number in itertools.count():
            key = encode(f"w/{number}")
            with contextlib.suppress(Failure):
                header = self.call("kv/put", key=key, value=key)["header"]
                self.writes.append(Write(key, time.monotonic(), int(header["cluster_id"]), int(header["revision"])))
            time.sleep(0.1)

    def stored(self) -> set[str]:
        pairs = self.call("kv/range", key=encode("w/"), range_end=encode("w0")).get("kvs", [])
        return {pair["key"] for pair in pairs if pair["value"] == pair["key"]}


class Release:
    """The release under test, and the checks that follow every step."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.namespace = f"chart-{secrets.token_hex(4)}"
        self.client = Client()
        self.values: dict[str, Any] = {"image": options.image, "replicas": 3, "snapshots": {"schedule": "@yearly"}}
        if options.archive:
            self.values["archive"] = {"url": f"{options.archive.rstrip('/')}/{self.namespace}"}
        self.generations = itertools.count(1)
        self.restarts: dict[str, int] = {}
        self.forfeited: set[str] = set()

    def kubectl(self, *args: str, stdin: str = "") -> str:
        return run("kubectl", "--context", self.options.context, "-n", self.namespace, *args, stdin=stdin)

    def helm(self, *args: str, stdin: str = "") -> str:
        return run("helm", "--kube-context", self.options.context, "-n", self.namespace, *args, stdin=stdin)

    def get(self, *args: str) -> Any:
        return json.loads(self.kubectl("get", "--output=json", *args))

    def retry(self, check: Callable[[], Any]) -> Any:
        deadline = time.monotonic() + self.options.timeout
        while True:
            try:
                return check()
            except Failure:
                if time.monotonic() > deadline:
                    raise
            time.sleep(1)

    def apply(self, chart: Path = CHART, /, **values: object) -> None:
        self.values.update(values)
        files = [f"--values={file}" for file in [*self.options.values, "-"]]
        command = ["template", "--no-hooks"] if self.options.kubectl_apply else ["upgrade", "--install"]
        output = self.helm(*command, "etcd", str(chart), *files, stdin=json.dumps(self.values))
        if self.options.kubectl_apply:
            self.kubectl("apply", "--filename=-", stdin=output)
        self.client.address = self.get("service/etcd")["spec"]["clusterIP"]
        self.refresh()

    def refresh(self) -> None:
        """Makes the kubelets update the ConfigMap now, not within a minute. A pod may vanish meanwhile."""
        with contextlib.suppress(Failure):
            self.kubectl("annotate", "pods", MEMBERS, "--overwrite", f"refreshed={time.time()}")

    def uninstall(self) -> None:
        self.client.address = ""
        self.helm("uninstall", "etcd")
        self.retry(lambda: require(not self.pods(), "pods remain"))

    def pods(self) -> dict[str, Any]:
        pods = self.get("pods", MEMBERS)["items"]
        for pod in pods:
            for container in pod["status"].get("containerStatuses", []):
                self.restarts[pod["metadata"]["uid"]] = container["restartCount"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def await_jobs(self) -> None:
        def outcome(job: Any) -> set[str]:
            return {condition["type"] for condition in job["status"].get("conditions", [])} & {"Complete", "Failed"}

        self.retry(lambda: require(all(map(outcome, self.get("jobs")["items"])), "a job is unfinished"))
        for job in self.get("jobs")["items"]:
            require(outcome(job) == {"Complete"}, f"job {job['metadata']['name']} failed")

    def check_members(self) -> None:
        names = sorted(f"etcd-{ordinal}" for ordinal in range(self.values["replicas"]))
        pods = self.pods()
        require(sorted(pods) == names, f"the pods are {sorted(pods)}")
        for name, pod in pods.items():
            require(is_ready(pod), f"{name} is not ready")
            require(pod["spec"]["containers"][0]["image"] == self.values["image"], f"{name} has the previous image")
        members = self.client.call("cluster/member/list", linearizable=True)["members"]
        voters = sorted(member.get("name", "") for member in members if not member.get("isLearner"))
        require(voters == names and len(members) == len(names), f"the voters differ from the pods: {members}")

    def next_write(self) -> Write:
        # The write in flight may have been applied before this call.
        index = len(self.client.writes) + 1
        self.retry(lambda: require(len(self.client.writes) > index, "no write succeeds"))
        return self.client.writes[index]

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        print(f"{name:28}", end="", flush=True)
        start, restarts_before = time.monotonic(), sum(self.restarts.values())
        yield
        self.retry(self.check_members)
        self.next_write()
        writes = list(self.client.writes)
        absent = {write.key for write in writes} - self.retry(self.client.stored)
        missing = absent - self.forfeited
        times = [start, *(write.time for write in writes if write.time > start)]
        gap = max(later - earlier for earlier, later in itertools.pairwise(times))
        restarts = sum(self.restarts.values()) - restarts_before
        print(f"{times[-1] - start:8.0f}{gap:8.1f}{len(times) - 1:8}{len(missing):8}{restarts:9}", flush=True)
        require(not missing, f"missing writes, the first: {[write for write in writes if write.key in missing][:3]}")
        require(not restarts, "a container restarted")

    def scale(self, replicas: int) -> None:
        with self.step(f"scale {self.values['replicas']} to {replicas}"):
            self.apply(replicas=replicas)

    def lose_volumes(self, *pods: str) -> None:
        claims = [f"pvc/data-{pod}" for pod in pods]
        self.kubectl("delete", f"--timeout={self.options.timeout}s", *claims, *(f"pod/{pod}" for pod in pods))

    def restore(self, last_kept: Write, **source: object) -> None:
        undone = self.next_write()
        self.apply(restore={"generation": next(self.generations), **source})
        self.await_jobs()
        self.retry(lambda: require(self.client.writes[-1].cluster != undone.cluster, "the cluster ID is unchanged"))
        self.retry(self.check_members)
        old = [write for write in self.client.writes if write.cluster == undone.cluster]
        self.forfeited |= {write.key for write in old if write.time > last_kept.time}
        require(undone.key not in self.retry(self.client.stored), "a write after the restored moment remains")
        require(self.next_write().revision > old[-1].revision, "revisions repeat")
        new = next(
            write for write in self.client.writes if write.time > undone.time and write.cluster != undone.cluster
        )
        require(old[-1].time < new.time, "the old cluster acknowledged a write after the new cluster did")

    def print_state(self) -> None:
        print(self.kubectl("get", "pods,jobs,pvc"))
        for pod in self.kubectl("get", "pods", "--output=name").split():
            with contextlib.suppress(Failure):
                print(self.kubectl("logs", pod, "--all-containers", "--ignore-errors", "--prefix", "--tail=15"))


def scale(release: Release) -> None:
    release.scale(5)
    release.scale(3)


def rollback(release: Release) -> None:
    """Follows `scale`."""
    with release.step("rollback to 5, old claims"):
        release.helm("rollback", "etcd")
        release.values["replicas"] = 5
        release.refresh()
    release.scale(1)
    release.scale(3)


def upgrade(release: Release) -> None:
    with release.step("image upgrade"):
        release.apply(image=release.options.image, membership={"managed": True})


def image(release: Release) -> None:
    with release.step("image downgrade"):
        release.apply(image=release.options.old_image, membership={"managed": False})
    upgrade(release)


def volume(release: Release) -> None:
    with release.step("one lost volume"):
        release.lose_volumes("etcd-0")


def majority(release: Release) -> None:
    with release.step("two lost volumes, survivor"):
        start = time.monotonic()
        release.lose_volumes("etcd-0", "etcd-1")
        release.retry(lambda: require("survivor" in release.kubectl("logs", "etcd-0"), "etcd-0 gives no advice"))
        release.retry(lambda: require(not any(map(is_ready, release.pods().values())), "a pod is ready"))
        count = len(release.client.writes)
        time.sleep(5)
        require(len(release.client.writes) == count, "a write succeeded without a majority")
        # The lost members alone may have stored the writes while they stopped.
        release.forfeited |= {write.key for write in release.client.writes if write.time > start}
        release.apply(restore={"generation": next(release.generations), "survivor": 2})


def save_snapshot(release: Release) -> str:
    job = f"snapshot-{secrets.token_hex(4)}"
    release.kubectl("create", "job", job, "--from=cronjob/etcd-snapshots")
    release.await_jobs()
    return release.kubectl("logs", f"job/{job}", "--container=keep").split()[-1]


def snapshot(release: Release) -> None:
    with release.step("restore a snapshot"):
        last_kept = release.next_write()
        release.restore(last_kept, snapshot={"file": save_snapshot(release)})


def archive(release: Release) -> None:
    with release.step("restore from the archive"):
        last_kept = release.next_write()
        moment = {"revision": last_kept.revision}
        flags = [f"--{flag}={value}" for flag, value in moment.items()]
        # Uploads lag behind the writes.
        probe = ["etcdutl", "archive", "restore", release.values["archive"]["url"], "/var/lib/etcd/probe.db", *flags]
        release.retry(lambda: release.kubectl("exec", "etcd-0", "--", *probe))
        release.restore(last_kept, archive=moment)


def reinstall(release: Release) -> None:
    with release.step("uninstall, reinstall"):
        release.uninstall()
        release.apply()
        release.await_jobs()


def adopt(release: Release) -> None:
    """Upgrades a cluster that the old image founded, so its volumes were never managed."""
    with release.step("new install, old image"):
        release.uninstall()
        release.kubectl("delete", "pvc", MEMBERS)
        release.client.writes.clear()
        release.apply(image=release.options.old_image, membership={"managed": False}, restore={}, archive={})
    upgrade(release)


def password(release: Release) -> None:
    with release.step("root password, snapshot"):
        release.client.password = secrets.token_hex(8)
        release.kubectl("create", "secret", "generic", "root", f"--from-literal=password={release.client.password}")
        release.apply(auth={"secret": "root"})
        release.await_jobs()
        require(release.retry(lambda: release.client.call("auth/status")).get("enabled"), "authentication is off")
        save_snapshot(release)
    release.scale(4)
    release.scale(3)


def test(release: Release) -> None:
    with release.step("helm test"):
        release.helm("test", "etcd")


def main() -> int:
    steps = [scale, rollback, image, volume, majority, snapshot, archive, reinstall, adopt, password, test]
    names = [step.__name__ for step in steps]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--context", required=True, help="the kube context")
    parser.add_argument("--image", required=True, help="the image under test")
    parser.add_argument("--old-image", required=True, help="an earlier version, which runs with manual membership")
    parser.add_argument("--old-chart", type=Path, help="install this chart with --old-image, and then upgrade")
    parser.add_argument("--kubectl-apply", action="store_true", help="apply `helm template`; name steps with --only")
    parser.add_argument("--archive", metavar="URL", help="the run leaves its archive in a directory below this URL")
    parser.add_argument("--values", metavar="FILE", action="append", default=[], help="extra values")
    parser.add_argument("--only", nargs="*", choices=names, default=names, help="the steps after the install")
    parser.add_argument("--timeout", metavar="SECONDS", type=int, default=240, help="the limit for each wait")
    options = parser.parse_args()
    if "archive" in options.only and not options.archive:
        parser.error("the archive step needs --archive")

    release = Release(options)
    threading.Thread(target=release.client.write_forever, daemon=True).start()
    print(f"{release.namespace:28} seconds max gap  writes missing restarts")
    try:
        with release.step("install under a quota"):
            release.kubectl("create", "namespace", release.namespace)
            release.kubectl("create", "quota", "all", "--hard=requests.cpu=8,requests.memory=16Gi,limits.memory=100Gi")
            release.apply(options.old_chart or CHART, image=options.old_image if options.old_chart else options.image)
        if options.old_chart:
            upgrade(release)
        for step in steps:
            if step.__name__ in options.only:
                step(release)
    except Failure as failure:
        print(f"\nFAIL in namespace {release.namespace}: {failure}", flush=True)
        with contextlib.suppress(Failure):
            release.print_state()
        return 1
    release.kubectl("delete", "namespace", release.namespace, "--wait=false")
    return 0


if __name__ == "__main__":
    sys.exit(main())
