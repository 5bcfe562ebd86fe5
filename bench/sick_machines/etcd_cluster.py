"""Members of etcd with its defaults, on a network like that of `kontiki up`. Clients use its JSON gateway."""

import base64
import contextlib
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from cluster import HOSTS, READ_SECONDS, WRITE_BYTES, WRITE_SECONDS, Client, Cluster, Endpoint, random_text
from system import run


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Etcd(Cluster):
    def __init__(self, program: Path, directory: Path, hosts: Sequence[str] = HOSTS) -> None:
        super().__init__(program, directory, hosts)
        self.addresses = {host: f"10.213.0.{11 + number}" for number, host in enumerate(hosts)}

    def start(self, cleanup: contextlib.ExitStack, logs: Path) -> None:
        self.logs = logs
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        for host in ("fabric", *self.hosts):
            run("ip", "netns", "add", self.namespace(host))
            cleanup.callback(run, "ip", "netns", "delete", self.namespace(host))
        run("ip", "link", "add", "etcd", "type", "veth", "peer", "name", "root", "netns", self.namespace("fabric"))
        cleanup.callback(run, "ip", "link", "delete", "etcd")
        run("ip", "-batch", "-", stdin="address add 10.213.0.1/24 dev etcd\nlink set etcd up\n")
        self.run_on("fabric", "ip link add br0 up type bridge")
        self.run_on("fabric", "ip link set root master br0 up")
        for host, address in self.addresses.items():
            peer = f"peer name eth0 netns {self.namespace(host)}"
            self.run_on("fabric", f"ip link add p-{host} master br0 type veth {peer}")
            self.run_on(host, "ip -batch -", f"link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up\n")
            self.power_on(host)
            cleanup.callback(self.power_off, host)

    def namespace(self, host: str) -> str:
        return f"etcd-{os.getpid()}-{host}"

    def member(self, host: str, timeout: float = WRITE_SECONDS) -> Endpoint:
        return Endpoint(self.addresses[host], 2379, timeout)

    def data(self, host: str) -> Path:
        return self.directory / host

    def pid(self, host: str) -> int:
        return self.processes[host].pid

    def power_off(self, host: str) -> None:
        # The cable goes first, or the kernel would close the member's connections.
        self.run_on("fabric", f"ip link set p-{host} down")
        self.processes[host].kill()
        self.processes[host].wait()

    def power_on(self, host: str) -> None:
        self.run_on("fabric", f"ip link set p-{host} up")
        url = f"http://{self.addresses[host]}"
        peers = ",".join(f"{name}=http://{address}:2380" for name, address in self.addresses.items())
        command = [
            "nsenter",
            f"--net=/run/netns/{self.namespace(host)}",
            str(self.program),
            f"--name={host}",
            f"--data-dir={self.data(host)}",
            f"--listen-client-urls={url}:2379",
            f"--advertise-client-urls={url}:2379",
            f"--listen-peer-urls={url}:2380",
            f"--initial-advertise-peer-urls={url}:2380",
            f"--initial-cluster={peers}",
        ]
        with (self.logs / f"{host}.log").open("ab") as log:
            self.processes[host] = subprocess.Popen(command, stdout=log, stderr=log)

    def write(self, endpoint: Endpoint, key: str, size: int = WRITE_BYTES) -> None:
        endpoint.request("/v3/kv/put", {"key": encode(key), "value": encode(random_text(size))})

    def keys(self, host: str) -> set[str]:
        everything = {"key": encode("\0"), "range_end": encode("\0"), "keys_only": True}
        found = self.member(host, READ_SECONDS).json("/v3/kv/range", everything)
        return {base64.b64decode(pair["key"]).decode() for pair in found.get("kvs", [])}

    def term(self, host: str) -> int:
        return int(self.member(host).json("/v3/maintenance/status", {})["header"]["raft_term"])

    def clients(self, host: str) -> list[Client]:
        # The second stands in for the writes of Kontiki's pods, so that both stores replicate as much.
        return [self.writer(host), self.writer(host)]
