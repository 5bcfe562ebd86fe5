#!/usr/bin/env python3
"""Counts the instructions that one master executes for a request, with Valgrind's Callgrind.

Unlike a time, the count hardly depends on what else the machine does. It covers all threads, so also the store and the caches
of controllers and scheduler, but not the kernel. What the master executes at rest is subtracted.
"""

import argparse
import contextlib
import ctypes
import errno
import http.client
import json
import platform
import re
import shutil
import socket
import ssl
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

NAMESPACE = "/api/v1/namespaces/default"
REQUESTS = 200
WARM_UP = 20
REST_SECONDS = 10
TIMEOUT_SECONDS = 300

Json = dict[str, Any]
# Does the same to the object of each name.
Load = Callable[[list[str]], object]


class Master:
    """A master under Callgrind, and one connection to it."""

    def __init__(self, pid: int, folder: Path, port: int) -> None:
        pki = folder / "master/pki"
        tls = ssl.create_default_context(cafile=pki / "cluster-ca.crt")
        tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=tls, timeout=TIMEOUT_SECONDS)
        self.pid = pid
        self.folder = folder

    def ask(self, method: str, path: str, body: Json | None = None) -> Json:
        form = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
        headers = {"Content-Type": form, "User-Agent": "kontiki-bench"}
        self.connection.request(method, path, json.dumps(body, separators=(",", ":")) if body else None, headers)
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status >= 300:
            raise OSError(f"{method} {path} returned {response.status}: {text}")
        result: Json = json.loads(text)
        return result

    def tell_callgrind(self, *command: str) -> None:
        # Without ptrace, the command waits until a thread runs, which a timer soon causes.
        vgdb = ["vgdb", f"--pid={self.pid}", f"--vgdb-prefix={self.folder}/vgdb", "--max-invoke-ms=0"]
        subprocess.run([*vgdb, *command], check=True, capture_output=True, timeout=TIMEOUT_SECONDS)

    def count(self, work: Callable[[], object], profile: Path) -> tuple[int, float]:
        """The instructions and the seconds of some work."""
        self.tell_callgrind("zero")
        start = time.monotonic()
        work()
        seconds = time.monotonic() - start
        self.tell_callgrind("dump")
        [dump] = self.folder.glob("callgrind.out.*")
        shutil.move(dump, profile)
        [total] = re.findall(r"^totals: (\d+)", profile.read_text(), re.MULTILINE)
        return int(total), seconds


def hide_auxiliary_vector() -> None:
    """Makes `prctl(PR_GET_AUXV)` fail in this process and its children, as it does before Linux 6.4.

    Valgrind unmaps the vDSO, but that call still gives its address to rustix, which then crashes.
    """
    load, jump_if_equal, finish = 0x20, 0x15, 0x06
    rules = [
        (load, 0, 0, 0),  # the number of the system call
        (jump_if_equal, 0, 3, {"x86_64": 157, "aarch64": 167}[platform.machine()]),
        (load, 0, 0, 16),  # its first argument
        (jump_if_equal, 0, 1, int.from_bytes(b"AUXV", "big")),
        (finish, 0, 0, 0x50000 | errno.EINVAL),
        (finish, 0, 0, 0x7FFF0000),  # allowed
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
    program = struct.pack("HP", len(rules), ctypes.addressof(code))
    no_new_privileges, seccomp, filter_mode = 38, 22, 2
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    if prctl(no_new_privileges, 1, 0, 0, 0) or prctl(seccomp, filter_mode, program):
        raise OSError(ctypes.get_errno(), "cannot install a seccomp filter")


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def renew_lease(master: Master) -> None:
    """Keeps the node Ready until the master ends."""
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        while True:
            now = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
            lease = {"metadata": {"name": "n1"}, "spec": {"holderIdentity": "n1", "renewTime": now}}
            path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1?fieldManager=bench"
            master.ask("PATCH", path, {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", **lease})
            time.sleep(2)


@contextlib.contextmanager
def running(program: Path, folder: Path) -> Iterator[Master]:
    api, client, peer = free_ports(3)
    command = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes", "--vgdb-poll=500"]
    command += [f"--callgrind-out-file={folder}/callgrind.out", f"--vgdb-prefix={folder}/vgdb"]
    command += [str(program.resolve()), "server", "--init", "--name=m1", "--advertise-address=127.0.0.1"]
    command += [f"--dir={folder}/master", f"--api-port={api}", f"--client-port={client}", f"--peer-port={peer}"]
    with (folder / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while True:
                with contextlib.suppress(OSError):
                    master = Master(process.pid, folder, api)
                    master.ask("GET", f"{NAMESPACE}/serviceaccounts/default")
                    break
                if process.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"{program} did not become ready:\n{(folder / 'log').read_text()}")
                time.sleep(0.5)
            master.tell_callgrind("instrumentation", "on")
            threading.Thread(target=renew_lease, args=[Master(process.pid, folder, api)], daemon=True).start()
            yield master
        finally:
            process.kill()


def config_map(name: str, turn: int) -> Json:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": f"{turn:01024}"}}


def pod(name: str) -> Json:
    """The pod of `kontiki-bench-api`."""
    containers = [
        {
            "name": f"c{number}",
            "image": "registry.example.com/team/image:v1.2.3",
            "env": [{"name": f"VARIABLE_{index}", "value": f"value {number} {index}"} for index in range(8)],
            "ports": [{"name": f"p{number}", "containerPort": 8080 + number}],
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
            "readinessProbe": {"httpGet": {"path": "/ready", "port": f"p{number}"}},
        }
        for number in range(2)
    ]
    metadata = {"name": name, "labels": {"app": "web", "track": "stable"}, "annotations": {"note": "new"}}
    spec = {"schedulerName": "nobody", "containers": containers}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def schedule(master: Master, names: list[str]) -> None:
    """Makes a Deployment with a pod for each name, and waits until all are bound."""
    labels = {"group": names[0]}
    template = {"metadata": {"labels": labels}, "spec": {"containers": pod("")["spec"]["containers"]}}
    spec = {"replicas": len(names), "selector": {"matchLabels": labels}, "template": template}
    master.ask("POST", "/apis/apps/v1/namespaces/default/deployments", {"metadata": {"name": names[0]}, "spec": spec})
    selectors = f"labelSelector=group%3D{names[0]}&fieldSelector=spec.nodeName%3Dn1"
    master.connection.request("GET", f"{NAMESPACE}/pods?watch=true&{selectors}")
    events = master.connection.getresponse()
    bound: set[str] = set()
    while len(bound) < len(names):
        bound.add(json.loads(events.readline())["object"]["metadata"]["name"])
    master.connection.close()


def loads(master: Master) -> dict[str, Load]:
    """The loads by title. They depend on those before them."""
    maps = f"{NAMESPACE}/configmaps"
    pods = f"{NAMESPACE}/pods"
    stored: dict[str, Json] = {}
    room = {"cpu": "1000", "memory": "1Ti", "pods": "1000"}
    status = {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]}
    master.ask("POST", "/api/v1/nodes", {"metadata": {"name": "n1"}, "status": status})

    def each(request: Callable[[str], object]) -> Load:
        return lambda names: [request(name) for name in names]

    def create_pod(name: str) -> None:
        stored[name] = master.ask("POST", pods, pod(name))

    def update_pod(name: str) -> None:
        stored[name]["metadata"]["annotations"]["note"] = "changed"
        master.ask("PUT", f"{pods}/{name}", stored[name])

    return {
        "create a ConfigMap": each(lambda name: master.ask("POST", maps, config_map(name, 0))),
        "get a ConfigMap": each(lambda name: master.ask("GET", f"{maps}/{name}")),
        "update a ConfigMap": each(lambda name: master.ask("PUT", f"{maps}/{name}", config_map(name, 1))),
        "create a pod": each(create_pod),
        "update a pod": each(update_pod),
        "bind a pod": each(
            lambda name: master.ask(
                "POST", f"{pods}/{name}/binding", {"metadata": {"name": name}, "target": {"name": "n1"}}
            )
        ),
        "create and schedule a replica": lambda names: schedule(master, names),
    }


def measure(master: Master, profiles: Path) -> dict[str, float]:
    """The instructions of each load, for one object."""
    by_title = loads(master)
    for load in by_title.values():
        load([f"warm-{number}" for number in range(WARM_UP)])
    # The controllers' remaining work is not to be counted.
    time.sleep(REST_SECONDS / 2)
    at_rest, rested = master.count(lambda: time.sleep(REST_SECONDS), profiles / "rest")
    # Nor is the handshake of a new connection, which would not have lasted through the rest.
    master.ask("GET", NAMESPACE)

    def cost(title: str) -> float:
        names = [f"bench-{number}" for number in range(REQUESTS)]
        count, seconds = master.count(lambda: by_title[title](names), profiles / title.replace(" ", "-"))
        return (count - at_rest / rested * seconds) / REQUESTS

    return {title: cost(title) for title in by_title}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "programs", nargs="+", type=Path, metavar="KONTIKI", help="optimised builds, one for each column"
    )
    parser.add_argument("--profiles", type=Path, metavar="DIR", help="keep the profiles there, for callgrind_annotate")
    args = parser.parse_args()
    if not shutil.which("valgrind"):
        parser.error("valgrind is missing: run `tools/bootstrap bench`")
    for program in args.programs:
        if not shutil.which(program.resolve()):
            parser.error(f"{program} is no program: run `make build`")
        if subprocess.run([program.resolve(), "describe-build"], capture_output=True, check=False).stdout == b"quick\n":
            parser.error(f"{program} is a quick build: run `make build`")
    hide_auxiliary_vector()
    columns = []
    for number, program in enumerate(args.programs, 1):
        with tempfile.TemporaryDirectory(prefix="kontiki-bench-") as folder, running(program, Path(folder)) as master:
            profiles = Path(args.profiles or folder, str(number))
            profiles.mkdir(parents=True, exist_ok=True)
            columns.append(measure(master, profiles))
    print("| thousand instructions |", " | ".join(map(str, args.programs)), "|")
    print("|---" * (len(columns) + 1) + "|")
    for title in columns[0]:
        print(f"| {title} |", " | ".join(f"{column[title] / 1000:,.0f}" for column in columns), "|")


if __name__ == "__main__":
    main()
