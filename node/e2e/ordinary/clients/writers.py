"""Writes with pymemcache or pylibmc; see ../worker_test.go. The argument is the habit."""

import functools
import sys
from contextlib import closing

import pylibmc
import pymemcache


@functools.lru_cache(maxsize=1)
def pool(host: str, port: int) -> pymemcache.PooledClient:
    return pymemcache.PooledClient((host, port))


def noreply(host: str, port: int, keys: list[str]) -> list[str]:
    return [key for key in keys if pool(host, port).set(key, key)]


def noreply_bulk(host: str, port: int, keys: list[str]) -> list[str]:
    with closing(pymemcache.Client((host, port))) as client:
        failed = client.set_many({key: key for key in keys})
    return [key for key in keys if key not in failed]


def bulk(host: str, port: int, keys: list[str]) -> list[str]:
    failed = pylibmc.Client([f"{host}:{port}"]).set_multi({key: key for key in keys})
    return [key for key in keys if key not in failed]


def main() -> None:
    store = {"noreply": noreply, "noreply-bulk": noreply_bulk, "bulk": bulk}[sys.argv[1]]
    print("ready", flush=True)
    for line in sys.stdin:
        host, port, *keys = line.split()
        try:
            stored = store(host, int(port), keys)
        except (OSError, pymemcache.MemcacheError, pylibmc.Error):
            stored = []
        print(*stored, flush=True)


if __name__ == "__main__":
    main()
