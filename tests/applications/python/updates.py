"""Read, change, write. Each twin puts its result without a comparison."""

import json
import time

from common import Etcd, ops, program, together


def final(key):
    etcd = Etcd()
    return etcd.sure(lambda: etcd.read(key))[0]


@program("lost-update")
def counter(mistake):
    """Servers count visits. A visit whose write fails may go uncounted."""

    def count(etcd, _):
        counted = 0
        for _ in range(15):
            with etcd.attempt():
                value, revision = etcd.read("visits")
                more = str(int(value or 0) + 1)
                if mistake:
                    etcd.put("visits", more)
                elif not etcd.put_if(ops.mod("visits") == revision, "visits", more):
                    continue
                counted += 1
            time.sleep(0.05)
        return counted

    return sum(together(3, count)) <= int(final("visits"))


@program("lost-update")
def member_list(mistake):
    """Nodes add their disks to one list, by compare-and-swap on its value."""

    def add(etcd, disk):
        etcd.put_if_not_exists("disks", '["boot"]')
        while disk not in (disks := json.loads(old := etcd.read("disks")[0])):
            new = json.dumps([*disks, disk])
            if mistake:
                return etcd.put("disks", new)
            etcd.replace("disks", old, new)

    def join(etcd, node):
        for letter in "abcdefgh":
            etcd.sure(lambda letter=letter: add(etcd, f"node-{node}-{letter}"))
            time.sleep(0.05)

    together(2, join)
    return len(json.loads(final("disks"))) == 17


@program("lost-update")
def shared_document(mistake):
    """Each component reports its progress in a field of one document."""

    def report(etcd, name, step):
        while True:
            text, revision = etcd.read("progress")
            document = json.dumps({**json.loads(text or '{"kind": "progress"}'), name: step}, sort_keys=True)
            time.sleep(0.02)
            if mistake:
                return etcd.put("progress", document)
            if etcd.put_if(ops.mod("progress") == revision, "progress", document):
                return

    def work(etcd, number):
        for step in range(1, 11):
            etcd.sure(lambda step=step: report(etcd, f"part-{number}", step))

    together(2, work)
    return json.loads(final("progress")) == {"kind": "progress", "part-0": 10, "part-1": 10}


@program("lost-update")
def id_allocator(mistake):
    """Processes take blocks of a hundred IDs. A block may stay unused, and none may be taken twice."""

    def take(etcd):
        while True:
            value, meta = etcd.get("next-id")
            first = int(value or 0)
            if mistake:
                etcd.put("next-id", str(first + 100))
                return first
            if etcd.put_if(ops.version("next-id") == (meta.version if meta else 0), "next-id", str(first + 100)):
                return first

    def work(etcd, _):
        return [time.sleep(0.05) or etcd.sure(lambda: take(etcd)) for _ in range(15)]

    return len({block for blocks in together(2, work) for block in blocks}) == 30
