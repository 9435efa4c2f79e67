"""Keys that live as long as their process."""

import time

from common import TTL, Etcd, during, program


@program("lease-ran-out")
def registry(mistake):
    """A service registers, and again when its lease has ended. The twin ignores the answers to its renewals."""
    etcd, lease, is_registered = Etcd(), None, False
    rounds = during(9)
    while next(rounds, None) is not None or not (mistake or is_registered):
        with etcd.attempt():
            if lease is None:
                new = etcd.lease(TTL).id
                etcd.put("services/shop", "10.0.0.1:80", new)
                lease = new
            is_registered = next(etcd.refresh_lease(lease)).TTL > 0
            if not is_registered and not mistake:
                lease = None
        time.sleep(0.15)
    return is_registered
