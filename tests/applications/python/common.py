"""Connections, retries and processes, for all programs."""

import contextlib
import itertools
import json
import os
import sys
import time
import traceback
import urllib.parse

import etcd3
import grpc

ERRORS = (grpc.RpcError, etcd3.exceptions.Etcd3Exception)
# The seconds after which the lock of a dead process is free.
TTL = 2
PROGRAMS = {}

ops = etcd3.Transactions()


def program(rule):
    def add(function):
        PROGRAMS[function.__name__.replace("_", "-")] = (function, rule)
        return function

    return add


class Etcd:
    """The client of one member, and of the next one after an error."""

    def __init__(self, first=0):
        urls = [urllib.parse.urlsplit(url) for url in os.environ["ETCD_ENDPOINTS"].split(",")]
        clients = [etcd3.client(url.hostname, url.port, timeout=10) for url in urls]
        self.members = itertools.islice(itertools.cycle(clients), first, None)
        self.client = next(self.members)

    def __getattr__(self, name):
        return getattr(self.client, name)

    @contextlib.contextmanager
    def attempt(self, pause=0.1):
        """Logs an error of etcd, and goes on behind the block."""
        try:
            yield
        except ERRORS as error:
            print(type(error).__name__, file=sys.stderr)
            self.client = next(self.members)
            time.sleep(pause)

    def sure(self, call, pause=0.1):
        """Repeats a call until etcd has answered it."""
        while True:
            with self.attempt(pause):
                return call()

    def read(self, key):
        """The value as text, and its revision; "" and 0 if there is none."""
        value, meta = self.get(key)
        return (value.decode(), meta.mod_revision) if meta else ("", 0)

    def put_if(self, condition, key, value):
        return self.transaction([condition], [ops.put(key, value)], [])[0]


def start(work, *arguments):
    """Runs a function in another process, and returns one that waits for its result. gRPC must not be in use yet."""
    reading, writing = os.pipe()
    if os.fork() == 0:
        try:
            os.write(writing, json.dumps(work(*arguments)).encode())
        except Exception:
            traceback.print_exc()
        leave(0)
    os.close(writing)
    return lambda: json.load(os.fdopen(reading))


def together(count, work):
    """The results of `work(etcd, number)` in so many processes."""
    started = [start(lambda number: work(Etcd(number), number), number) for number in range(count)]
    return [result() for result in started]


def during(seconds):
    """Counts from 0 until the time is over."""
    end = time.monotonic() + seconds
    return itertools.takewhile(lambda _: time.monotonic() < end, itertools.count())


def leave(code):
    """Exits without waiting for the threads of watches."""
    sys.stdout.flush()
    os._exit(code)
