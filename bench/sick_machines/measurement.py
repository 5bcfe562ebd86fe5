"""Measures one row on a running cluster."""

import contextlib
import functools
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import HOSTS, Cluster
from faults import Row, Target
from kontiki_cluster import Kontiki
from load import Load, seconds, summarize
from system import FAILURES, every, wait_for, within

WARM_UP_SECONDS = 10
WHY_SECONDS = 5
HEAL_SECONDS = 60
LEADER_CHANGES = "etcd_server_leader_changes_seen_total"


class Measurement:
    def __init__(self, cluster: Cluster, row: Row, say: Callable[[str], None]) -> None:
        self.cluster, self.row, self.say = cluster, row, say
        leader = cluster.leader()
        if leader is None:
            raise OSError("the cluster has no leader before the fault")
        self.leader = leader
        follower = max(set(HOSTS) - {leader})
        self.sick = {"leader": [leader], "follower": [follower], "all": list(HOSTS)}[row.sick]
        self.healthy = [host for host in HOSTS if host not in self.sick] or list(HOSTS)
        self.load = Load(cluster, self.healthy)
        self.start = time.monotonic()
        self.readiness: dict[str, list[tuple[bool, float]]] = {host: [] for host in HOSTS}
        # When `kontiki why` first listed each problem.
        self.problems: dict[str, float] = {}

    def elapsed(self) -> float:
        return time.monotonic() - self.start

    def run(self, duration: float, rate: float, logs: Path) -> None:
        with contextlib.ExitStack() as afterwards:
            if isinstance(self.cluster, Kontiki) and not self.row.restarts:
                afterwards.enter_context(self.comparing_nodes(self.cluster))
            with contextlib.ExitStack() as repair, contextlib.ExitStack() as observers, self.load.running(rate):
                afterwards.callback(self.keep_requests, logs)
                time.sleep(WARM_UP_SECONDS)
                wait_for("the clients' success before the fault", self.load.is_calm)
                observers.enter_context(self.comparing_leaders())
                self.inject(repair)
                for host in HOSTS:
                    observers.enter_context(every(1, functools.partial(self.sample_readiness, host)))
                if isinstance(self.cluster, Kontiki):
                    observers.enter_context(every(WHY_SECONDS, functools.partial(self.ask_why, self.cluster)))
                time.sleep(max(0, duration - self.elapsed()))
            self.report_fault(duration)
            self.report_healing()

    def inject(self, repair: contextlib.ExitStack) -> None:
        if self.row.sick != "all" and self.cluster.leader() != self.leader:
            raise OSError("the leader changed before the fault")
        self.start = time.monotonic()
        self.row.inject(Target(self.cluster, self.leader, self.sick, repair))
        if self.row.restarts:
            self.start = time.monotonic()
        began = time.strftime("%T", time.gmtime(time.time() - self.elapsed()))
        self.say(f"{self.row.summary}: {', '.join(self.sick)}, from {began} UTC")

    def sample_readiness(self, host: str) -> None:
        self.readiness[host].append((self.cluster.is_ready(host), self.elapsed()))

    def ask_why(self, cluster: Kontiki) -> None:
        try:
            lines = cluster.problems()
        except OSError as error:
            self.say(f"why failed at {self.elapsed():.0f} s: {error}")
            return
        for line in lines:
            if line not in self.problems:
                self.problems[line] = self.elapsed()
                self.say(f"why at {self.elapsed():.0f} s: {line}")

    @contextlib.contextmanager
    def comparing_leaders(self) -> Iterator[None]:
        cluster, host = self.cluster, self.healthy[-1]
        term, changes = cluster.term(host), cluster.metric(host, LEADER_CHANGES)
        yield
        try:
            # A restart resets the counter.
            seen = "" if self.row.restarts else f", changes {cluster.metric(host, LEADER_CHANGES) - changes}"
            self.say(f"leader: {self.leader} to {cluster.leader()}, new terms {cluster.term(host) - term}{seen}")
        except FAILURES as error:
            self.say(f"leader: unknown: {error}")

    @contextlib.contextmanager
    def comparing_nodes(self, cluster: Kontiki) -> Iterator[None]:
        containers = cluster.containers(self.healthy)
        since = {host: cluster.ready_since(host) for host in HOSTS}
        yield
        lost = containers - cluster.containers(self.healthy)
        unready = ", ".join(host for host in HOSTS if cluster.ready_since(host) != since[host]) or "none"
        self.say(f"pods of healthy machines lost: {len(lost)}/{len(containers)}; nodes that were NotReady: {unready}")

    def keep_requests(self, logs: Path) -> None:
        with (logs / "requests.tsv").open("w") as file:
            for it in self.load.finished():
                file.write(f"{it.start - self.start:.2f}\t{it.host}\t{it.kind}\t{it.latency:.3f}\t{it.error or 'ok'}\n")

    def report_fault(self, duration: float) -> None:
        requests = self.load.finished()
        for kind in dict.fromkeys(client.kind for _, client in self.load.clients):
            own = [it for it in requests if it.kind == kind]
            self.say(f"{kind}: {summarize(own, self.start, self.start + duration)}")
        counts = []
        for host, samples in self.readiness.items():
            failed = [moment for ready, moment in samples if not ready]
            counts.append(f"{host} {len(failed)}/{len(samples)}" + (f" from {failed[0]:.1f} s" if failed else ""))
        self.say(f"/readyz failed: {', '.join(counts)}; load average {os.getloadavg()[0]:.1f}")
        if isinstance(self.cluster, Kontiki):
            # The name of a pod, such as web-m1, does not count.
            named = [at for line, at in self.problems.items() if set(re.findall(r"[\w-]+", line)) & set(self.sick)]
            self.say(f"problems: {len(self.problems)}; sick machine named: {seconds(min(named, default=None))}")

    def report_healing(self) -> None:
        repaired = time.monotonic()
        well = within(HEAL_SECONDS, self.cluster.is_well)
        state = f"{'well' if well else 'NOT well'} {time.monotonic() - repaired:.0f} s after the repair"
        written = {it.written for it in self.load.finished() if it.written}
        lost = []
        for host in HOSTS:
            try:
                lost.append(f"{host} {len(written - self.cluster.keys(host))}")
            except FAILURES:
                lost.append(f"{host} unreadable")
        self.say(f"{state}; lost of {len(written)} acknowledged writes: {', '.join(lost)}")
