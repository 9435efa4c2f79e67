"""Writes that are repeated after an error. Each twin takes the error for a failure."""

import itertools
import time

from common import Etcd, ops, program, together


@program("doubled-write?")
def orders(mistake):
    """A shop numbers its orders. The twin takes a new number for each attempt."""
    etcd, numbers = Etcd(), itertools.count(1)
    for customer in range(20):
        order = f"a book for customer {customer}"
        if mistake:
            etcd.sure(lambda order=order: etcd.put(f"orders/{next(numbers)}", order))
        else:
            key = f"orders/{next(numbers)}"
            etcd.sure(lambda key=key, order=order: etcd.put_if_not_exists(key, order))
    return etcd.sure(lambda: etcd.get_prefix_response("orders/")).count == 20


@program("doubled-write")
def job_states(mistake):
    """One process submits jobs, another marks them as done. The twin submits with a plain put."""

    def submit(etcd):
        for job in range(15):
            write = "put" if mistake else "put_if_not_exists"
            etcd.sure(lambda job=job, write=write: getattr(etcd, write)(f"jobs/{job}", "new"), pause=0.4)
            time.sleep(0.05)

    def run(etcd):
        done = []
        while True:
            with etcd.attempt():
                jobs = list(etcd.get_prefix("jobs/"))
                new = [meta for state, meta in jobs if state == b"new"]
                if len(jobs) == 15 and not new:
                    return len(done) == len(set(done))
                done += [job.key for job in new if etcd.put_if(ops.mod(job.key) == job.mod_revision, job.key, "done")]
                time.sleep(0.1)

    return together(2, lambda etcd, number: [submit, run][number](etcd))[1]


@program("doubled-write?")
def offset(mistake):
    """The only consumer of a stream counts its messages. The twin reads and adds again after an error."""
    etcd = Etcd()

    def following():
        return str(int(etcd.read("offset")[0] or 0) + 1)

    for _ in range(20):
        if mistake:
            etcd.sure(lambda: etcd.put("offset", following()))
        else:
            value = etcd.sure(following)
            etcd.sure(lambda value=value: etcd.put("offset", value))
    return etcd.sure(lambda: etcd.read("offset"))[0] == "20"
