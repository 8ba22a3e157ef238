"""Writes with pymemcache or pylibmc; see ../worker_test.go. The argument is the habit."""

import functools
import sys
import time
from contextlib import closing, suppress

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


def home(key: str) -> str:
    worker, _, place = key.split("-")
    return f"{worker}-{place}"


@functools.lru_cache(maxsize=1)
def history(host: str, port: int) -> list[str]:
    return []


def blind(host: str, port: int, keys: list[str]) -> list[str]:
    """Replaces a value with the application's own state, and never reads it."""
    state = history(host, port)
    state += keys
    with closing(pymemcache.Client((host, port), default_noreply=False)) as client:
        return keys if client.set(home(keys[0]), " ".join(state)) else []


def retry(host: str, port: int, keys: list[str]) -> list[str]:
    """Repeats a failed read, for which pymemcache opens a new connection, and then updates the value."""
    with closing(pymemcache.Client((host, port), default_noreply=False)) as client:
        for _ in range(50):
            with suppress(OSError, pymemcache.MemcacheError):
                value = client.get(home(keys[0]), b"")
                break
            time.sleep(0.1)
        else:
            return []
        return keys if client.set(home(keys[0]), value + b" " + keys[0].encode()) else []


def main() -> None:
    habits = {"noreply": noreply, "noreply-bulk": noreply_bulk, "bulk": bulk, "blind": blind, "retry": retry}
    store = habits[sys.argv[1]]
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
