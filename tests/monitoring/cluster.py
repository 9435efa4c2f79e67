"""Three members on loopback, with clients and injectable faults."""

import base64
import json
import os
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

QUOTA_BYTES = 4 << 20
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
Process = subprocess.Popen[bytes]


@contextmanager
def running(log: Path, *command: str) -> Iterator[Process]:
    with log.open("ab") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def repeating(action: Callable[[], object], pause: float) -> Iterator[None]:
    """Requests are expected to fail during faults, so their errors are ignored."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(pause):
            with suppress(OSError):
                action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


class Cluster:
    def __init__(self, directory: Path, etcdctl: Path, ports: list[int]) -> None:
        self.job, self.directory, self.etcdctl = directory.name, directory, etcdctl
        self.endpoints = [f"127.0.0.1:{port}" for port in ports[:3]]
        self.peer_ports, self.relay_ports = ports[3:6], ports[6:9]
        self.members: list[Process] = []
        self.peer_delay = 0.0
        directory.mkdir()

    def start(self, stack: ExitStack, program: str, *flags: str) -> None:
        urls = [f"https://127.0.0.1:{port}" for port in self.relay_ports]
        for index, endpoint in enumerate(self.endpoints):
            listener = socket.create_server(("127.0.0.1", self.relay_ports[index]))
            threading.Thread(target=self.relay, args=(listener, self.peer_ports[index]), daemon=True).start()
            member = running(
                self.directory / f"m{index}.log",
                program,
                f"--name=m{index}",
                f"--data-dir={self.directory}/m{index}",
                f"--listen-client-urls=http://{endpoint}",
                f"--advertise-client-urls=http://{endpoint}",
                f"--listen-peer-urls=https://127.0.0.1:{self.peer_ports[index]}",
                f"--initial-advertise-peer-urls={urls[index]}",
                "--initial-cluster=" + ",".join(f"m{number}={url}" for number, url in enumerate(urls)),
                f"--quota-backend-bytes={QUOTA_BYTES}",
                "--election-timeout=3000",
                "--metrics=extensive",
                "--peer-auto-tls",
                *flags,
            )
            self.members.append(stack.enter_context(member))

    def relay(self, listener: socket.socket, port: int) -> None:
        while True:
            caller, _ = listener.accept()
            try:
                member = socket.create_connection(("127.0.0.1", port))
            except OSError:
                caller.close()
                continue
            for pair in (caller, member), (member, caller):
                threading.Thread(target=self.forward, args=pair, daemon=True).start()

    def forward(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 20):
                time.sleep(self.peer_delay)
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def command(self, *words: str) -> list[str]:
        return [str(self.etcdctl), f"--endpoints={self.endpoints[0]}", *words]

    def ctl(self, *words: str, stdin: bytes = b"") -> bool:
        return subprocess.run(self.command(*words), input=stdin, capture_output=True).returncode == 0

    def post(self, path: str, body: object, index: int = 0, timeout: float = 10) -> Any:
        with HTTP.open(f"http://{self.endpoints[index]}/v3/{path}", json.dumps(body).encode(), timeout) as response:
            return json.load(response)

    def start_clients(self, stack: ExitStack) -> None:
        lease = int(self.post("lease/grant", {"TTL": 60})["ID"])
        for words in ["watch", "key"], ["lease", "keep-alive", f"{lease:x}"]:
            stack.enter_context(running(self.directory / "clients.log", *self.command(*words)))
        stack.enter_context(repeating(lambda: self.ctl("put", "key", "value"), 1))
        stack.enter_context(repeating(lambda: self.post("lease/grant", {"TTL": 1}), 2))
        # Clients that leave and clients' own mistakes must raise no alert.
        stack.enter_context(repeating(lambda: self.ctl("get", "key", "--rev=999999"), 3))
        stack.enter_context(repeating(self.abandon_watch, 2))

    def abandon_watch(self) -> None:
        with running(self.directory / "clients.log", *self.command("watch", "key")):
            time.sleep(0.5)

    @contextmanager
    def inject(self, calls: str, fault: str, *options: str) -> Iterator[None]:
        """Tampers with the first member's system calls. A preloaded library would miss those of Go."""
        command = ["strace", "-f", f"-p{self.members[0].pid}", f"-etrace={calls}", f"-einject={calls}:{fault}"]
        with running(self.directory / "strace.log", *command, *options) as strace:
            yield
            strace.terminate()
            strace.wait()

    def move_leader(self) -> None:
        statuses = [self.post("maintenance/status", {}, index) for index in range(3)]
        ids = [status["header"]["member_id"] for status in statuses]
        for index, status in enumerate(statuses):
            if status.get("leader") == ids[index]:
                self.post("maintenance/transfer-leadership", {"targetID": ids[index - 1]}, index)

    def fill(self) -> None:
        self.ctl("put", "large", stdin=os.urandom(QUOTA_BYTES // 40))

    def abandon_put(self) -> None:
        self.post("kv/put", {"key": base64.b64encode(b"key").decode()}, timeout=0.05)
