"""Copies of keys in memory. Each twin leaves a gap before a watch."""

import threading
import time

import etcd3
from common import Etcd, during, program, start

ROUTES = 30
# The seconds that a follower may lag.
PATIENCE = 20


def publish():
    etcd = Etcd(1)
    for number in range(ROUTES):
        etcd.sure(lambda number=number: etcd.put(f"routes/{number}", f"10.0.0.{number}"))
        time.sleep(0.04)


def keeps_up(follow):
    """Whether `follow(etcd, routes)` learns all routes that another process publishes."""
    published, routes = start(publish), {}
    threading.Thread(target=follow, args=(Etcd(), routes), daemon=True).start()
    published()
    # Events come in order, so nothing more is on its way after the last one.
    any(time.sleep(0.05) or f"routes/{ROUTES - 1}".encode() in routes for _ in during(PATIENCE))
    return any(len(routes) == ROUTES or time.sleep(0.05) for _ in during(3))


def load(etcd, routes):
    """Returns the revision of the list."""
    answer = etcd.get_prefix_response("routes/")
    routes.update({pair.key: pair.value for pair in answer.kvs})
    return answer.header.revision


def changes(etcd, routes, first):
    """Applies the events from a revision on, or from now, and yields the revision of each."""
    events, cancel = etcd.watch_prefix("routes/", start_revision=first)
    try:
        for event in events:
            routes[event.key] = event.value
            yield event.mod_revision
    finally:
        cancel()


@program("missed-events")
def mirror(mistake):
    """List and watch, and after any error begin anew. The twin watches from now."""

    def follow(etcd, routes):
        while True:
            with etcd.attempt():
                revision = load(etcd, routes)
                time.sleep(0.1)
                list(changes(etcd, routes, None if mistake else revision + 1))

    return keeps_up(follow)


@program("missed-events")
def resuming_watch(mistake):
    """List once, and resume behind the last event. The twin resumes from now."""

    def follow(etcd, routes):
        first = etcd.sure(lambda: load(etcd, routes)) + 1
        while True:
            with etcd.attempt(pause=0.2):
                try:
                    for revision in changes(etcd, routes, first):
                        first = None if mistake else revision + 1
                except etcd3.exceptions.RevisionCompactedError:
                    first = etcd.sure(lambda: load(etcd, routes)) + 1

    return keeps_up(follow)


@program("missed-events")
def compacted_watch(mistake):
    """Replay the history from the list on, and list again if it is gone. The twin goes on with what is left."""

    def follow(etcd, routes):
        known = etcd.sure(lambda: load(etcd, routes))
        while True:
            with etcd.attempt():
                try:
                    for revision in changes(etcd, routes, known + 1):
                        known = revision
                except etcd3.exceptions.RevisionCompactedError as error:
                    known = error.compacted_revision - 1 if mistake else etcd.sure(lambda: load(etcd, routes))

    return keeps_up(follow)


@program("missed-events")
def barrier(mistake):
    """A process asks for each stage and waits until another opens it. The twin looks, and then watches from now."""
    stages = range(5)

    def open_gates():
        etcd = Etcd(1)
        for stage in stages:
            while not etcd.sure(lambda stage=stage: etcd.read(f"asked/{stage}"))[0]:
                time.sleep(0.05)
            time.sleep(0.1)
            etcd.sure(lambda stage=stage: etcd.put(f"gates/{stage}", "open"))

    def wait(key):
        answer = etcd.get_response(key)
        try:
            first = None if mistake else answer.header.revision + 1
            return bool(answer.kvs or etcd.watch_once(key, timeout=PATIENCE / 2, start_revision=first))
        except etcd3.exceptions.WatchTimedOut:
            return False

    def enter(stage):
        etcd.sure(lambda: etcd.put(f"asked/{stage}", f"for stage {stage}"))
        return etcd.sure(lambda: wait(f"gates/{stage}"))

    opened = start(open_gates)
    etcd = Etcd()
    passed = [enter(stage) for stage in stages]
    opened()
    return all(passed)
