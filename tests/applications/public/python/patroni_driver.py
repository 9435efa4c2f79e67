"""Two Patroni nodes with PostgreSQL, a switchover, and a client that looks for two primaries."""

import base64
import contextlib
import itertools
import json
import os
import pwd
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil
import psycopg2
import requests
from workers import ADDRESSES, harm

# The minimums of Patroni. `jepsen-like serve` lets leases of up to 20 s expire.
TIMING = {"ttl": 20, "loop_wait": 2, "retry_timeout": 3}
SECONDS = 50
PARAMETERS = {"fsync": "off", "shared_buffers": "8MB", "unix_socket_directories": ""}


def free_port(host):
    with socket.create_server((host, 0)) as listener:
        return listener.getsockname()[1]


def post(address, body):
    with contextlib.suppress(requests.RequestException), requests.Session() as session:
        session.trust_env = False
        return session.post(f"http://{address}", json=body, timeout=10).json()
    return {}


def unblock_bootstrap():
    """Deletes the empty `initialize` key, as an operator must if no node knows that it has claimed the bootstrap."""
    key = base64.b64encode(b"/service/db/initialize").decode()
    is_empty = {"key": key, "target": "VALUE", "value": ""}
    txn = {"compare": [is_empty], "success": [{"request_delete_range": {"key": key}}]}
    if post(f"{ADDRESSES[0]}/v3/kv/txn", txn).get("succeeded"):
        harm("stuck bootstrap", "all nodes wait for another node")


class Node:
    def __init__(self, number, directory):
        # With a loopback address of its own, the node cannot lose its ports to a parallel session.
        self.host = f"127.{1 + number}.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"
        self.name, self.port = f"node-{number}", free_port(self.host)
        self.api, self.data = f"{self.host}:{free_port(self.host)}", directory / self.name
        postgresql = {
            "listen": f"{self.host}:{self.port}",
            "connect_address": f"{self.host}:{self.port}",
            "data_dir": str(self.data),
            "pgpass": f"{self.data}.pgpass",
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "pg_hba": ["host all,replication all 127.0.0.0/8 trust"],
            "parameters": PARAMETERS,
            "basebackup": ["no-sync", {"checkpoint": "fast"}],
        }
        config = {
            "scope": "db",
            "name": self.name,
            "etcd3": {"hosts": ADDRESSES},
            "restapi": {"listen": self.api, "connect_address": self.api},
            "bootstrap": {"dcs": TIMING, "initdb": ["no-sync"]},
            "postgresql": postgresql,
            "watchdog": {"mode": "off"},
        }
        self.config, self.process = directory / f"{self.name}.yml", None
        self.config.write_text(json.dumps(config))

    def keep_running(self):
        """Restarts Patroni, as systemd would."""
        if self.process is None or self.process.poll() is not None:
            self.process = subprocess.Popen([sys.executable, "-m", "patroni", self.config], cwd=self.config.parent)

    def is_primary(self):
        with contextlib.suppress(psycopg2.Error):
            connection = psycopg2.connect(host=self.host, port=self.port, user="postgres", connect_timeout=5)
            with contextlib.closing(connection), connection.cursor() as cursor:
                cursor.execute("select not pg_is_in_recovery()")
                return cursor.fetchone()[0]
        return False

    def stop(self):
        self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(4)
        self.process.kill()
        # PostgreSQL leaves the process group, so the session would not end it.
        with contextlib.suppress(OSError, psutil.Error):
            postmaster = psutil.Process(abs(int((self.data / "postmaster.pid").read_text().split()[0])))
            postmaster.send_signal(signal.SIGQUIT)
            postmaster.wait(1)


def run(nodes):
    primaries, polls, end = [], itertools.count(1), time.monotonic() + 3 * SECONDS
    while time.monotonic() < end:
        if next(polls) % 25 == 0 and not any(node.data.exists() for node in nodes):
            unblock_bootstrap()
        for node in nodes:
            node.keep_running()
        now = [node for node in nodes if node.is_primary()]
        if len(now) > 1 and now[0].is_primary():
            harm("two holders", "both nodes are primaries")
        if now and not primaries:
            end = min(end, time.monotonic() + SECONDS)
        primaries += [node.name for node in now]
        if now and len(set(primaries)) == 1 and len(primaries) % 10 == 0:
            post(f"{now[0].api}/switchover", {"leader": now[0].name})
        time.sleep(1)
    print("primaries:", *(name for name, _ in itertools.groupby(primaries)))
    if not primaries:
        sys.exit("no node became primary")


def main():
    if os.getuid() == 0:
        # PostgreSQL refuses to run as root. This user must be able to read Python and the packages.
        user = pwd.getpwnam("nobody")
        os.setgroups([])
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, contextlib.ExitStack() as running:
        nodes = [Node(number, Path(directory)) for number in range(2)]
        for node in nodes:
            node.keep_running()
            running.callback(node.stop)
        run(nodes)


main()
