#!/usr/bin/env -S python3 -B
"""Counts how many members etcd may lose for good, one a minute, before writes stop. It needs root.

Each size gets a new cluster with etcd's defaults in a closed network namespace. Each loss is a power cut of the leader.
`make test-slow STAGES=self-repair` does the same to Kontiki.
"""

import argparse
import contextlib
import functools
import os
import signal
import tempfile
import time
from pathlib import Path

from etcd_cluster import Etcd
from system import FAILURES, close_network, every, wait_for

WRITE_EVERY_SECONDS = 0.2


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--etcd", type=Path, required=True, metavar="FILE", help="measure etcd 3.4 or later")
    parser.add_argument("--seconds", type=float, default=60, help="the time between two losses (default: 60)")
    parser.add_argument("sizes", nargs="*", type=int, default=[4, 5, 7], metavar="MEMBERS", help="default: 4 5 7")
    arguments = parser.parse_args()
    if not arguments.etcd.is_file():
        parser.error(f"{arguments.etcd} is no file: give the program's path")
    if arguments.seconds < 10:
        parser.error("--seconds must be at least 10, which leaves time for an election")
    if not all(2 <= size <= 9 for size in arguments.sizes):
        parser.error("a cluster must have 2 to 9 members")
    return arguments


def write_for(cluster: Etcd, host: str, seconds: float) -> set[str]:
    """Keeps writing through one member, and returns the acknowledged keys."""
    acknowledged = set()

    def write() -> None:
        key = f"key-{os.urandom(8).hex()}"
        with contextlib.suppress(*FAILURES):
            cluster.write(cluster.member(host), key)
            acknowledged.add(key)

    with every(WRITE_EVERY_SECONDS, write):
        time.sleep(seconds)
    return acknowledged


def lose_leaders(cluster: Etcd, seconds: float) -> str:
    """Cuts the leader's power until a whole period passes without a write, and describes the result."""
    running = list(cluster.hosts)
    written: set[str] = set()
    lost: set[str] = set()
    survived = 0

    while True:
        leader = cluster.leader()
        if leader is None:
            raise OSError(f"the cluster has no leader before loss {survived + 1}")
        cluster.power_off(leader)
        running.remove(leader)

        acknowledged = write_for(cluster, running[0], seconds)
        if not acknowledged:
            return f"writes go on through {survived} of the losses; {len(lost)} of {len(written)} writes were lost"
        survived += 1
        written |= acknowledged
        lost |= written - cluster.keys(running[0])


def main() -> None:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    close_network()

    for size in arguments.sizes:
        with contextlib.ExitStack() as cleanup:
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="etcd-losses-")))
            hosts = [f"m{number}" for number in range(1, size + 1)]
            cluster = Etcd(arguments.etcd.absolute(), directory, hosts)
            cluster.start(cleanup, directory)
            for host in hosts:
                wait_for(f"a write through {host}", functools.partial(cluster.takes_writes, host))

            version = cluster.member(hosts[0]).json("/version")["etcdserver"]
            print(f"etcd {version}, {size} members: {lose_leaders(cluster, arguments.seconds)}", flush=True)


if __name__ == "__main__":
    main()
