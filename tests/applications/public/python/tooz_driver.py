"""Locks and group membership with tooz: `tooz_driver.py lock|group|rejoin`."""

import contextlib
import sys
import time

from etcd3gw.exceptions import Etcd3Exception
from tooz import ToozError, coordination
from workers import ADDRESSES, TTL, WORKERS, harm, processes, together

GROUP = b"agents"
holders = processes.Array("b", WORKERS)


def retry(call):
    while True:
        try:
            return call()
        except (coordination.GroupAlreadyExist, coordination.MemberAlreadyExist):
            return None
        except (ToozError, Etcd3Exception) as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.3)


def member(number):
    return f"agent-{number}".encode()


@contextlib.contextmanager
def connected(number):
    url = f"etcd3+http://{ADDRESSES[number % len(ADDRESSES)]}?lock_timeout={TTL}&membership_timeout={TTL}"

    def start():
        coordinator = coordination.get_coordinator(url, member(number))
        coordinator.start(start_heart=True)
        return coordinator

    coordinator = retry(start)
    yield coordinator
    coordinator.stop()


def lock(number):
    """Guards a resource outside etcd."""
    with connected(number) as coordinator:
        volume = coordinator.get_lock(b"/volume")
        for _ in range(3):
            retry(volume.acquire)
            holders[number] = True
            if sum(holders[:]) > 1:
                harm("two holders", holders[:])
            time.sleep(0.5)
            holders[number] = False
            retry(volume.release)
            time.sleep(0.3)


def group(number, rejoins=False):
    """Joins a group and polls its members, as agents do that partition work."""
    with connected(number) as coordinator:
        retry(lambda: coordinator.create_group(GROUP).get())
        retry(lambda: coordinator.join_group(GROUP).get())
        absences = 0
        for _ in range(14):
            time.sleep(1)
            is_listed = member(number) in retry(lambda: coordinator.get_members(GROUP).get())
            absences = 0 if is_listed else absences + 1
            if absences and rejoins:
                retry(lambda: coordinator.join_group(GROUP).get())
                absences = 0
        if absences:
            harm("unregistered" if absences > 2 * TTL else "recently unregistered", member(number).decode())


together({"lock": lock, "group": group, "rejoin": lambda number: group(number, rejoins=True)}[sys.argv[1]])
