"""Runs pymemcache on a Unix socket. For each line of input, it checks its last value and stores that line."""

import sys

import pymemcache

client = pymemcache.Client(sys.argv[1], default_noreply=False, timeout=10)
last = None
for line in sys.stdin:
    try:
        found = client.get("python")
    except (OSError, pymemcache.MemcacheUnexpectedCloseError):  # the node has restarted
        found = client.get("python")
    assert found == last, found
    last = line.encode()
    assert client.set("python", last)
    print("ok", flush=True)
