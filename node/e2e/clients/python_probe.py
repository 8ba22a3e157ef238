"""Runs commands with one of Python's clients; see rig/probes.go. Arguments: the client, and Django's settings file."""

import sys
from importlib.machinery import SourceFileLoader
from typing import Any, Callable

LIBRARY = sys.argv[1]


def pymemcache_client(server: str, timeout: int) -> Any:
    import pymemcache

    if not timeout:
        return pymemcache.Client(server)
    return pymemcache.Client(server, default_noreply=False, timeout=timeout)


def memcache_client(server: str, timeout: int) -> Any:
    import memcache

    return memcache.Client([server], socket_timeout=timeout) if timeout else memcache.Client([server])


def pylibmc_client(server: str, timeout: int) -> Any:
    import pylibmc

    behaviors = {"_poll_timeout": timeout * 1000} if timeout else None
    return pylibmc.Client([server], binary=LIBRARY.endswith("binary"), behaviors=behaviors)


def bmemcached_client(server: str, timeout: int) -> Any:
    import bmemcached

    return bmemcached.Client([server], socket_timeout=timeout) if timeout else bmemcached.Client([server])


class DjangoCache:
    """Django's cache with the manual's settings, behind the methods of a library."""

    prefix = ":1:"

    def __init__(self, server: str, timeout: int) -> None:
        from django.conf import settings
        from django.utils.module_loading import import_string

        if not settings.configured:
            recipe = vars(SourceFileLoader("recipe", sys.argv[2]).load_module())
            settings.configure(SECRET_KEY="test", **{name: recipe[name] for name in recipe if name.isupper()})
        cache = settings.CACHES["default"]
        self.cache = import_string(cache["BACKEND"])(server, {"OPTIONS": {**cache["OPTIONS"], "timeout": timeout}})

    def get(self, key: str) -> Any:
        return self.cache.get(key)

    def get_multi(self, keys: list[str]) -> Any:
        return self.cache.get_many(keys)

    def set(self, key: str, value: str, *expiry: int) -> bool:
        self.cache.set(key, value, *expiry)
        return True  # only an exception reports a failure

    def flush_all(self) -> None:
        self.cache.clear()


class DjangoSession(DjangoCache):
    """A Django session. A get loads it, and a set saves the one that was loaded last."""

    prefix = ":1:django.contrib.sessions.cache"
    session: Any

    def open(self, key: str) -> None:
        from importlib import import_module

        from django.conf import settings

        self.session = import_module(settings.SESSION_ENGINE).SessionStore(key)
        self.session._cache = self.cache

    def get(self, key: str) -> Any:
        self.open(key)
        return self.session.get("value")

    def set(self, key: str, value: str, *expiry: int) -> bool:
        if not hasattr(self, "session"):  # Django would choose another key for a new session
            self.cache.set("django.contrib.sessions.cache" + key, {})
            self.open(key)
        self.session["value"] = value
        self.session.save()
        return True


CONNECT: dict[str, Callable[[str, int], Any]] = {
    "pymemcache": pymemcache_client,
    "python-memcached": memcache_client,
    "pylibmc-text": pylibmc_client,
    "pylibmc-binary": pylibmc_client,
    "bmemcached": bmemcached_client,
    "django-cache": DjangoCache,
    "django-session": DjangoSession,
}
clients: dict[str, Any] = {}


def run(verb: str, key: str, *args: str) -> str:
    if verb == "open":
        clients[key] = CONNECT[LIBRARY](args[0], int(args[1]))
        return f"ok {getattr(clients[key], 'prefix', '')}{key}"
    if verb == "set":
        return "stored" if clients[key].set(key, args[0], *map(int, args[1:])) else "error false"
    if verb == "flush":
        return "error false" if clients[key].flush_all() is False else "ok"  # some return nothing
    if verb == "add":
        return "stored" if clients[key].add(key, args[0]) else "hit"
    if verb == "incr":
        value = clients[key].incr(key, 1)
    else:
        value = clients[key].get(key) if verb == "get" else clients[key].get_multi([key]).get(key)
    return "miss" if value is None else f"hit {value.decode() if isinstance(value, bytes) else value}"


for line in sys.stdin:
    try:
        print(run(*line.split()), flush=True)
    except Exception as error:
        print(f"error {error!r}", flush=True)
