"""What faults and clients need from the machines, whether these run Kontiki or etcd."""

import abc
import base64
import contextlib
import http.client
import json
import os
import queue
import select
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from system import FAILURES, run

HOSTS = ("m1", "m2", "m3")
WRITE_BYTES = 3000
WRITE_SECONDS = 3
READ_SECONDS = 30

Json = dict[str, Any]


def random_text(size: int) -> str:
    return base64.b64encode(os.urandom(size * 3 // 4)).decode()


@dataclass
class Endpoint:
    """An HTTP server. Each request has a new connection, unless `keep_alive` is set."""

    address: str
    port: int
    timeout: float
    tls: ssl.SSLContext | None = None
    headers: dict[str, str] = field(default_factory=dict)
    keep_alive: bool = False
    idle: queue.LifoQueue[http.client.HTTPConnection] = field(default_factory=queue.LifoQueue)

    def connection(self) -> http.client.HTTPConnection:
        with contextlib.suppress(queue.Empty):
            while connection := self.idle.get_nowait():
                # An idle connection is readable if the server has closed it.
                if connection.sock and not select.select([connection.sock], [], [], 0)[0]:
                    return connection
                connection.close()
        if self.tls:
            return http.client.HTTPSConnection(self.address, self.port, timeout=self.timeout, context=self.tls)
        return http.client.HTTPConnection(self.address, self.port, timeout=self.timeout)

    def request(self, path: str, body: Json | None = None) -> str:
        """Sends a GET, or a POST if there is a body."""
        with contextlib.ExitStack() as cleanup:
            connection = cleanup.enter_context(contextlib.closing(self.connection()))
            method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
            connection.request(method, path, data, {"Content-Type": "application/json", **self.headers})
            response = connection.getresponse()
            text = response.read().decode()
            if response.status >= 300:
                raise OSError(f"{method} {path} returned {response.status}: {text[:300]}")
            if self.keep_alive:
                cleanup.pop_all()
                self.idle.put(connection)
            return text

    def json(self, path: str, body: Json | None = None) -> Json:
        result: Json = json.loads(self.request(path, body))
        return result


@dataclass(frozen=True)
class Client:
    """One kind of request. `send` gets a new name each time, which a write uses as its key."""

    kind: str
    limit: float
    send: Callable[[str], object]
    writes: bool = True


class Cluster(abc.ABC):
    """Each host is a network namespace, whose eth0 leads to the port p-HOST of a bridge in the namespace `fabric`."""

    def __init__(self, program: Path, directory: Path, hosts: Sequence[str] = HOSTS) -> None:
        self.program = program
        self.directory = directory
        self.hosts = hosts

    @abc.abstractmethod
    def start(self, cleanup: contextlib.ExitStack, logs: Path) -> None:
        """Starts the members. After `cleanup`, only their logs remain."""

    @abc.abstractmethod
    def namespace(self, host: str) -> str: ...

    @abc.abstractmethod
    def member(self, host: str, timeout: float = WRITE_SECONDS) -> Endpoint: ...

    @abc.abstractmethod
    def data(self, host: str) -> Path: ...

    @abc.abstractmethod
    def pid(self, host: str) -> int: ...

    @abc.abstractmethod
    def power_off(self, host: str) -> None: ...

    @abc.abstractmethod
    def power_on(self, host: str) -> None: ...

    @abc.abstractmethod
    def write(self, endpoint: Endpoint, key: str, size: int = WRITE_BYTES) -> None: ...

    @abc.abstractmethod
    def keys(self, host: str) -> set[str]:
        """All written keys, by a linearizable read."""

    @abc.abstractmethod
    def term(self, host: str) -> int: ...

    @abc.abstractmethod
    def clients(self, host: str) -> list[Client]: ...

    def writer(self, host: str) -> Client:
        member = self.member(host)
        member.keep_alive = True
        return Client("writes", WRITE_SECONDS, lambda key: self.write(member, key))

    def run_on(self, host: str, command: str, stdin: str = "") -> None:
        run("nsenter", f"--net=/run/netns/{self.namespace(host)}", *command.split(), stdin=stdin)

    def metric(self, host: str, name: str) -> int:
        for line in self.member(host).request("/metrics").splitlines():
            if line.startswith(f"{name} "):
                return int(float(line.split()[1]))
        raise OSError(f"{host} has no metric {name}")

    def leader(self) -> str | None:
        claims = []
        for host in self.hosts:
            with contextlib.suppress(*FAILURES):
                if self.metric(host, "etcd_server_is_leader"):
                    claims.append((self.term(host), host))
        return max(claims)[1] if claims else None

    def is_ready(self, host: str) -> bool:
        try:
            self.member(host).request("/readyz")
        except FAILURES:
            return False
        return True

    def takes_writes(self, host: str) -> bool:
        try:
            self.write(self.member(host), f"probe-{os.urandom(8).hex()}")
        except FAILURES:
            return False
        return True

    def is_well(self) -> bool:
        return all(self.is_ready(host) and self.takes_writes(host) for host in self.hosts)
