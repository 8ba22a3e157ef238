"""Runs Python's clients with TLS and a password. The arguments are a node and the file of its authority."""

import socket
import ssl
import sys
from typing import Any, Callable

import bmemcached
import pylibmc
import pymemcache

SERVER, CA_FILE = sys.argv[1:]
TLS = ssl.create_default_context(cafile=CA_FILE)


class AuthenticatedClient(pymemcache.Client):  # type: ignore[misc]
    """pymemcache has no option for a password, so this sends the text login on every new connection."""

    sock: socket.socket

    def __init__(self, *args: Any, login: bytes, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.login = login

    def _connect(self) -> None:
        super()._connect()
        self.sock.sendall(b"set auth x 0 %d\r\n%s\r\n" % (len(self.login), self.login))
        if self.sock.recv(1024) != b"STORED\r\n":
            self.close()
            raise pymemcache.MemcacheClientError("authentication failed")


CLIENTS: dict[str, Callable[[str], Any]] = {
    "pymemcache-tls-text": lambda password: AuthenticatedClient(
        SERVER, login=b"app " + password.encode(), tls_context=TLS, default_noreply=False
    ),
    "bmemcached-tls-sasl": lambda password: bmemcached.Client(
        [SERVER], "app", password, tls_context=TLS, socket_timeout=10
    ),
    "pylibmc-sasl": lambda password: pylibmc.Client([SERVER], binary=True, username="app", password=password),
}


def stores(client: Any, key: str) -> bool:
    try:
        return bool(client.set(key, b"forbidden"))
    except (pymemcache.MemcacheError, bmemcached.exceptions.MemcachedException, pylibmc.Error):
        return False


for name, connect in CLIENTS.items():
    client = connect("right")
    values = {f"app:{name}-{i}": b"\x00\r\nEND\r\n" * 10**i for i in range(6)}
    client.set_multi(values)
    assert client.get_multi([*values, "app:missing"]) == values
    assert not stores(client, "other") and not stores(connect("wrong"), "app:wrong")
    assert client.get("app:wrong") is None
    print("ok", name)
