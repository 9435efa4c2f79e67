"""Patroni's etcd3 DCS, called in the order of Patroni's HA loop. A counter stands in for PostgreSQL's WAL position."""

import json
import sys
import time

from etcd import EtcdConnectionFailed
from patroni.dcs.etcd3 import Etcd3
from patroni.exceptions import DCSError
from patroni.postgresql.mpp import get_mpp
from workers import ADDRESSES, TTL, WORKERS, harm, processes, together

SECONDS = 16
# A primary hands over after this many cycles, as in a switchover.
TERM = 4
# Patroni requires loop_wait + 2 * retry_timeout <= ttl.
SETTINGS = {"scope": "db", "ttl": TTL + 1, "loop_wait": 1, "retry_timeout": TTL // 2}

position = processes.Value("i", 1)
# Until these times the nodes may accept writes. A watchdog would reset them afterwards.
primary_until = processes.Array("d", WORKERS)


class Node:
    def __init__(self, number):
        self.number, self.name = number, f"node-{number}"
        self.dcs = Etcd3({**SETTINGS, "name": self.name, "hosts": ADDRESSES}, get_mpp({}))
        self.cycles_as_primary = 0

    def cycle(self):
        cluster, began = self.dcs.get_cluster(), time.monotonic()
        if cluster.is_unlocked():
            self.demote()
            if self.dcs.attempt_to_acquire_leader():
                self.promote(cluster)
        elif cluster.leader.name != self.name or not self.dcs.update_leader(cluster, position.value):
            self.demote()
        elif self.cycles_as_primary < TERM:
            self.accept_writes(began + TTL)
        else:
            self.demote()
            self.dcs.delete_leader(cluster.leader, position.value)
            time.sleep(1)
        role = "primary" if self.cycles_as_primary else "replica"
        self.dcs.touch_member({"role": role, "state": "running", "xlog_location": position.value})

    def promote(self, cluster):
        if not cluster.initialize and self.dcs.initialize(sysid="7000"):
            self.dcs.set_config_value(json.dumps(SETTINGS))
        history = cluster.history.lines if cluster.history else []
        self.dcs.set_history_value(json.dumps([*history, [len(history) + 1, position.value, self.name]]))

    def accept_writes(self, until):
        self.cycles_as_primary += 1
        position.value += 64
        primary_until[self.number] = until
        if sum(end > time.monotonic() for end in primary_until[:]) > 1:
            harm("two holders", self.name)

    def demote(self):
        self.cycles_as_primary = primary_until[self.number] = 0


def run(number):
    try:
        node = Node(number)
    except EtcdConnectionFailed as error:
        # The DCS gives up if its first lease grant times out on every member. The other nodes run without this node.
        print(repr(error), file=sys.stderr)
        return
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        try:
            node.cycle()
        except DCSError as error:
            print(repr(error), file=sys.stderr)
            node.demote()
        node.dcs.watch(None, 1)
    node.demote()


together(run)
