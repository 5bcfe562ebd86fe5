#!/usr/bin/env -S python3 -B
"""Measures what a sick machine costs the clients at the healthy ones, with Kontiki or etcd. It needs root.

Each row gets a new cluster of three machines in a closed network namespace, so several runs can share a machine.
Writes have 3 KB and may take 3 s. Requests to the Service and the Ingress may take 1 s.
The recovery is the time after which no new request fails for 10 s. A gap is a time in which none succeeds.
The exit status is 1 if a row could not be measured. It does not judge the figures.
"""

import argparse
import contextlib
import functools
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from etcd_cluster import Etcd
from faults import ROWS, Row
from kontiki_cluster import Kontiki
from load import CALM_SECONDS, GRACE_SECONDS
from measurement import Measurement
from system import FAILURES, close_network, wait_for


def parse_arguments() -> argparse.Namespace:
    rows = "rows:\n" + "\n".join(f"  {name:17}{row.summary}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=rows, formatter_class=argparse.RawTextHelpFormatter)
    programs = parser.add_mutually_exclusive_group(required=True)
    programs.add_argument("--kontiki", type=Path, metavar="FILE", help="measure this build of Kontiki")
    programs.add_argument("--etcd", type=Path, metavar="FILE", help="measure this build of etcd 3.6")
    parser.add_argument("--seconds", type=float, default=30, help="how long each fault lasts (default: 30)")
    parser.add_argument("--rate", type=float, help="requests a second for each client (default: 5 in most rows)")
    parser.add_argument("--burners", type=int, default=0, help="how many busy loops run beside the cluster")
    parser.add_argument("--logs", type=Path, help="where to keep logs and results (default: a new directory)")
    parser.add_argument("rows", nargs="*", default=list(ROWS), metavar="ROW", help="what to measure (default: all)")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"there is no row {min(unknown)}: choose from {', '.join(ROWS)}")
    if not (program := arguments.kontiki or arguments.etcd).is_file():
        parser.error(f"{program} is no file: give the program's path")
    if arguments.seconds < GRACE_SECONDS + CALM_SECONDS:
        parser.error(f"--seconds must be at least {GRACE_SECONDS + CALM_SECONDS}")
    if arguments.rate is not None and arguments.rate < 1:
        parser.error("--rate must be at least 1")
    return arguments


def measure(arguments: argparse.Namespace, row: Row, logs: Path, say: Callable[[str], None]) -> None:
    if arguments.etcd and row.sets_clocks:
        say("not possible: a Go program reads the kernel's wall clock, which all namespaces share")
        return
    with contextlib.ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="sick-machines-")))
        program = (arguments.etcd or arguments.kontiki).absolute()
        cluster = Etcd(program, directory) if arguments.etcd else Kontiki(program, directory)
        cluster.start(cleanup, logs)
        wait_for("a healthy cluster", cluster.is_well)
        if row.prepare:
            row.prepare(cluster, cleanup)
            wait_for("a healthy cluster", cluster.is_well)
        for _ in range(arguments.burners):
            burner = cleanup.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            cleanup.callback(burner.kill)
        Measurement(cluster, row, say).run(arguments.seconds, arguments.rate or row.rate, logs)


def report(logs: Path, line: str) -> None:
    print(f"{logs.name:24}{line}", flush=True)
    with (logs / "results.txt").open("a") as file:
        print(line, file=file)


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    close_network()
    all_logs = arguments.logs or Path(tempfile.mkdtemp(prefix="sick-machines-logs-"))
    print(f"The logs are in {all_logs}.", flush=True)
    status = 0
    for name in arguments.rows:
        logs = all_logs / f"{'etcd' if arguments.etcd else 'kontiki'}-{name}"
        logs.mkdir(parents=True, exist_ok=True)
        try:
            measure(arguments, ROWS[name], logs, functools.partial(report, logs))
        except (*FAILURES, subprocess.TimeoutExpired) as error:
            report(logs, f"NOT MEASURED: {error}")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
