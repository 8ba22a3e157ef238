"""Runs Python's clients. Each writes through the first node and reads through all of them."""

import sys
from typing import Any, Callable

import bmemcached
import memcache
import pylibmc
import pymemcache

Connect = Callable[[list[str]], Any]

CLIENTS: dict[str, Connect] = {
    "pymemcache-text": lambda servers: pymemcache.HashClient(servers, default_noreply=False),
    "python-memcached-text": lambda servers: memcache.Client(servers, cache_cas=True, socket_timeout=10),
    "pylibmc-text": lambda servers: pylibmc.Client(servers, behaviors={"cas": True}),
    "pylibmc-binary": lambda servers: pylibmc.Client(servers, binary=True, behaviors={"cas": True}),
    "bmemcached-binary": lambda servers: bmemcached.DistributedClient(servers, socket_timeout=10),
}


def check(name: str, writer: Any, reader: Any) -> None:
    values = {f"{name}-{i}": b"\x00\r\nEND\r\n" * 10**i for i in range(5)}
    writer.set_multi(values)
    assert reader.get_multi([*values, "missing"]) == values
    assert writer.add(name, b"1") and not reader.add(name, b"2")
    assert reader.replace(name, b"41")
    assert writer.incr(name, 2) == 43 and reader.decr(name, 1) == 42
    if isinstance(reader, memcache.Client):  # it keeps tokens itself
        reader.gets(name)
        assert reader.cas(name, b"new") and not reader.cas(name, b"lost")
    else:
        _, token = reader.gets(name)
        assert reader.cas(name, b"new", token) and not writer.cas(name, b"lost", token)
    assert writer.get(name) == b"new"
    assert writer.delete(name) and reader.get(name) is None


for name, connect in CLIENTS.items():
    check(name, connect(sys.argv[1:2]), connect(sys.argv[1:]))
    print("ok", name)
