"""Clients that start requests at a fixed rate, however long the earlier ones take, and their statistics."""

import contextlib
import functools
import itertools
import math
import os
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass

from cluster import Client, Cluster
from system import FAILURES, enter, every

# Failures count from this long after the fault's start.
GRACE_SECONDS = 5
# Clients have recovered when no request fails for this long.
CALM_SECONDS = 10


@dataclass(frozen=True)
class Request:
    kind: str
    host: str
    start: float
    latency: float
    error: str | None
    # The key of a write that was acknowledged, even if too late.
    written: str | None


class Load:
    def __init__(self, cluster: Cluster, hosts: list[str]) -> None:
        self.cluster = cluster
        self.clients = [(host, client) for host in hosts for client in cluster.clients(host)]
        self.started: list[Future[Request]] = []

    def send(self, host: str, client: Client) -> Request:
        key, start = f"key-{os.urandom(8).hex()}", time.monotonic()
        try:
            enter(self.cluster.namespace(host))
            client.send(key)
        except FAILURES as failure:
            return Request(client.kind, host, start, time.monotonic() - start, repr(failure), None)
        latency = time.monotonic() - start
        error = "too late" if latency > client.limit else None
        return Request(client.kind, host, start, latency, error, key if client.writes else None)

    @contextlib.contextmanager
    def running(self, rate: float) -> Iterator[None]:
        def begin(host: str, client: Client) -> None:
            self.started.append(pool.submit(self.send, host, client))

        with ThreadPoolExecutor(1000) as pool, contextlib.ExitStack() as timers:
            for host, client in self.clients:
                timers.enter_context(every(1 / rate, functools.partial(begin, host, client)))
                time.sleep(1 / rate / len(self.clients))
            yield

    def finished(self) -> list[Request]:
        return sorted((it.result() for it in self.started if it.done()), key=lambda it: it.start)

    def is_calm(self) -> bool:
        """Whether every client has succeeded, and none has failed, in the last seconds."""
        recent = [it for it in self.finished() if it.start + it.latency > time.monotonic() - 3]
        everyone = {(host, client.kind) for host, client in self.clients}
        return {(it.host, it.kind) for it in recent} == everyone and not any(it.error for it in recent)


def recovery(requests: list[Request], start: float, end: float) -> float | None:
    """The seconds until the last failed request before the first calm period began."""
    failures = [start, *(it.start for it in requests if it.error), end]
    return next((a - start for a, b in itertools.pairwise(failures) if b - a >= CALM_SECONDS), None)


def seconds(value: float | None) -> str:
    return "never" if value is None else f"{value:.1f} s"


def summarize(requests: list[Request], start: float, end: float) -> str:
    during = [it for it in requests if start <= it.start < end]
    counted = [it for it in during if it.start >= start + GRACE_SECONDS]
    failed = sum(1 for it in counted if it.error)
    p99 = sorted(math.inf if it.error else it.latency for it in counted)[math.ceil(len(counted) * 0.99) - 1]
    successes = sorted(min(it.start + it.latency, end) for it in during if not it.error)
    gap = max(b - a for a, b in itertools.pairwise([start, *successes, end]))
    return (
        f"recovery {seconds(recovery(during, start, end))}, longest gap {gap:.1f} s; "
        f"after {GRACE_SECONDS} s, {failed}/{len(counted)} failed ({failed / len(counted):.1%}), "
        f"p99 {'failed' if math.isinf(p99) else f'{p99 * 1000:.0f} ms'}"
    )
