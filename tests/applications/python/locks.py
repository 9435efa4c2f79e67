"""Locks that are one key with a lease. Each twin trusts that it still holds its lock."""

import time
import uuid

from common import TTL, Etcd, during, ops, program, together


class Lock:
    def __init__(self, etcd, key):
        self.etcd, self.key, self.token = etcd, key, uuid.uuid4().hex
        self.is_mine = ops.value(key) == self.token

    def acquire(self):
        self.lease = self.etcd.lease(TTL).id
        return self.etcd.put_if_not_exists(self.key, self.token, self.lease)

    def put(self, key, value, is_fenced):
        """Returns the replaced value, or None if the lock is lost."""
        if not is_fenced:
            return self.etcd.put(key, value, prev_kv=True).prev_kv.value.decode()
        is_done, answers = self.etcd.transaction([self.is_mine], [ops.put(key, value, prev_kv=True)], [])
        return answers[0].response_put.prev_kv.value.decode() if is_done else None

    def release(self):
        self.etcd.sure(lambda: self.etcd.transaction([self.is_mine], [ops.delete(self.key)], []))


@program("write-after-lost-lock")
def locked_balance(mistake):
    """Deposits into an account, one process at a time."""

    def deposit(etcd, _):
        paid = 0
        for number in during(5):
            lock, amount = Lock(etcd, "locks/account"), 1 + number % 7
            with etcd.attempt():
                if lock.acquire():
                    balance = int(etcd.read("balance")[0] or 0)
                    time.sleep(0.1)
                    if lock.put("balance", str(balance + amount), is_fenced=not mistake) is not None:
                        paid += amount
            lock.release()
            time.sleep(0.2)
        return paid

    paid, etcd = sum(together(3, deposit)), Etcd()
    return paid <= int(etcd.sure(lambda: etcd.read("balance"))[0] or 0)


@program("write-after-lost-lock")
def leader_key(mistake):
    """A database's primary holds a leader key, renews it in its loop, and publishes its address with its term."""

    def lead(etcd, lock, number, rounds):
        term = etcd.get(lock.key)[1]
        for _ in rounds:
            if term is None or next(etcd.refresh_lease(lock.lease)).TTL == 0:
                break
            etcd.read("config")
            replaced = lock.put("primary", f"{term.create_revision} node-{number}", is_fenced=not mistake)
            if replaced and int(replaced.split()[0]) > term.create_revision:
                return False
            time.sleep(0.25)
        return True

    def node(etcd, number):
        is_well, rounds = True, during(7)
        for _ in rounds:
            lock = Lock(etcd, "leader")
            with etcd.attempt():
                if lock.acquire():
                    is_well &= lead(etcd, lock, number, rounds)
            lock.release()
            time.sleep(0.4)
        return is_well

    return all(together(3, node))


@program("write-after-lost-lock")
def job_claims(mistake):
    """Workers claim jobs, and say in a key of their own what they do. A job has one result."""

    def work(etcd, number):
        is_well, left = True, True
        while left:
            done = etcd.sure(lambda: {meta.key.decode() for _, meta in etcd.get_prefix("results/")})
            left = [job for job in range(8) if f"results/{job}" not in done]
            for job in left:
                lock = Lock(etcd, f"claims/{job}")
                with etcd.attempt():
                    if lock.acquire() and not etcd.read(f"results/{job}")[0]:
                        etcd.put(f"workers/{number}", f"busy with {job}")
                        time.sleep(0.1)
                        is_well &= not lock.put(f"results/{job}", f"{job} by {number}", is_fenced=not mistake)
                lock.release()
            time.sleep(0.3)
        return is_well

    return all(together(2, work))
