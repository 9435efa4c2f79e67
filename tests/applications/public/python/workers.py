"""Processes and harm reports, for the Python drivers."""

import multiprocessing
import os
import sys

ADDRESSES = [url.removeprefix("http://") for url in os.environ["ETCD_ENDPOINTS"].split(",")]
WORKERS = 3
TTL = 4
processes = multiprocessing.get_context("fork")


def harm(kind, details):
    os.write(sys.stdout.fileno(), f"harm: {kind}: {details}\n".encode())


def together(work):
    """Runs `work(number)` in each worker process, and exits if a worker crashes."""
    workers = [processes.Process(target=work, args=(number,)) for number in range(WORKERS)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    if any(worker.exitcode for worker in workers):
        sys.exit("a worker crashed")
