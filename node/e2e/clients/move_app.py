"""An application with its library's defaults: LIBRARY VERB PREFIX COUNT SERVER... It prints how many calls succeed."""

import sys

import pylibmc
import pymemcache

library, verb, prefix, count, *servers = sys.argv[1:]
if library == "pymemcache":
    client = pymemcache.HashClient(servers)
else:
    client = pylibmc.Client(servers, behaviors={"ketama_weighted": True} if library.endswith("ketama") else {})

VALUE = b"v" * 2000
BATCH = 100

keys = [f"{prefix}:{i}:" + "k" * (i % 70) for i in range(int(count))]
succeeded = 0
for start in range(0, len(keys), BATCH):
    batch = keys[start:start + BATCH]
    for key in batch:
        if verb == "set":
            client.set(key, VALUE, 3600)
        elif verb == "touch":
            client.touch(key, 7200)
        elif verb == "delete":
            client.delete(key)
    found = client.get_multi(batch)  # it also waits for the writes that have no reply
    succeeded += sum(found.get(key) == (None if verb == "delete" else VALUE) for key in batch)
print(succeeded)
