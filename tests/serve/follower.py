"""A cache over the JSON gateway that never reopens its watches: `follower.py idle|stopped`."""

import base64
import http.client
import json
import os
import signal
import subprocess
import sys
import time

#: Enough watches to meet both faults.
PREFIXES = [f"cache-{number}/" for number in range(12)]


def post(path, body):
    connection = http.client.HTTPConnection(os.environ["ETCD_ENDPOINTS"].removeprefix("http://"))
    connection.request("POST", f"/v3/{path}", json.dumps(body, default=lambda raw: base64.b64encode(raw).decode()))
    return connection.getresponse()


def follow():
    watches = []
    for prefix in PREFIXES:
        keys = {"key": prefix.encode(), "range_end": prefix.replace("/", "0").encode()}
        post("kv/range", keys).read()
        watches.append(post("watch", {"create_request": keys}))
        assert json.loads(watches[-1].readline())["result"]["created"]
    print(flush=True)
    sys.stdin.read()


def publish(is_stopped):
    with subprocess.Popen([sys.executable, __file__, "follow"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cache:
        cache.stdout.readline()
        if is_stopped:
            cache.send_signal(signal.SIGSTOP)
        for number in range(15):
            for prefix in PREFIXES:
                post("kv/put", {"key": f"{prefix}{number}".encode()}).read()
        # Short sleeps stretch under load, as the samples of `serve` do.
        for _ in range(150):
            time.sleep(0.1)
        cache.send_signal(signal.SIGCONT)


if sys.argv[1] == "follow":
    follow()
else:
    publish(sys.argv[1] == "stopped")
