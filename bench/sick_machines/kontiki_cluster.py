"""`kontiki up --machines 3` with its defaults, and a web server on each machine behind a Service and an Ingress."""

import contextlib
import json
import shutil
import ssl
import subprocess
from pathlib import Path

from cluster import HOSTS, READ_SECONDS, WRITE_BYTES, WRITE_SECONDS, Client, Cluster, Endpoint, Json, random_text
from system import run, wait_for

CORE = "/api/v1/namespaces/default"
WEB_SECONDS = 1


def ready_condition(resource: Json) -> Json:
    return next((it for it in resource["status"].get("conditions", []) if it["type"] == "Ready"), {"status": "Unknown"})


def is_up(resource: Json) -> bool:
    return ready_condition(resource)["status"] == "True" and "deletionTimestamp" not in resource["metadata"]


def web_server(host: str) -> Json:
    labels = {"app": "web", "host": host}
    pod = {
        "nodeSelector": {"kubernetes.io/hostname": host},
        "containers": [{"name": "web", "image": "kontiki.io/demo:1"}],
    }
    # A fenced pod is the first to go when its node loses contact with the masters.
    metadata = {"labels": labels, "annotations": {"kontiki.io/fence": "true"}}
    return {"selector": {"matchLabels": labels}, "template": {"metadata": metadata, "spec": pod}}


class Kontiki(Cluster):
    def start(self, cleanup: contextlib.ExitStack, logs: Path) -> None:
        self.root = self.directory / "cluster"
        cleanup.callback(self.command, "down")
        cleanup.callback(self.keep_logs, logs)
        self.command("up", "--machines", "3")
        plan = json.loads((self.root / "cluster.json").read_text())
        self.tag: str = plan["tag"]
        self.addresses: dict[str, str] = {host["name"]: host["address"] for host in plan["hosts"]}
        pki = self.data("m1") / "pki"
        self.pod_tls = ssl.create_default_context(cafile=pki / "cluster-ca.crt")
        self.admin_tls = ssl.create_default_context(cafile=pki / "cluster-ca.crt")
        self.admin_tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self.deploy()

    def command(self, *arguments: str) -> None:
        run(self.program, *arguments, "--dir", self.root)

    def keep_logs(self, logs: Path) -> None:
        for log in [*self.root.glob("*.log"), *self.root.glob("hosts/*/*.log")]:
            shutil.copy(log, logs / f"{log.parent.name}-{log.name}")

    def api(self, path: str, body: Json | None = None) -> Json:
        return self.member("m1", READ_SECONDS).json(path, body)

    def create(self, group: str, resource: str, name: str, **fields: object) -> Json:
        prefix = f"/apis/{group}/v1/namespaces/default" if group else CORE
        return self.api(f"{prefix}/{resource}", {"metadata": {"name": name}, **fields})

    def deploy(self) -> None:
        rbac = "rbac.authorization.k8s.io"
        role = {"apiGroup": rbac, "kind": "ClusterRole", "name": "edit"}
        account = {"kind": "ServiceAccount", "name": "default", "namespace": "default"}
        self.create(rbac, "rolebindings", "edit", roleRef=role, subjects=[account])
        for host in HOSTS:
            self.create("apps", "deployments", f"web-{host}", spec=web_server(host))
        ports = [{"port": 80, "targetPort": 8080}]
        self.create("", "services", "web", spec={"selector": {"app": "web"}, "ports": ports})
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        rule = {"http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
        self.create("networking.k8s.io", "ingresses", "web", spec={"rules": [rule]})
        wait_for("a pod on each machine", lambda: all(map(self.pods, HOSTS)))

    def namespace(self, host: str) -> str:
        return f"kontiki-{self.tag}-{host}"

    def member(self, host: str, timeout: float = WRITE_SECONDS) -> Endpoint:
        return Endpoint(self.addresses[host], 6443, timeout, self.admin_tls)

    def data(self, host: str) -> Path:
        return self.root / "hosts" / host / "server"

    def pid(self, host: str) -> int:
        return int(json.loads(self.data(host).with_name("server.pid").read_text())["pid"])

    def power_off(self, host: str) -> None:
        self.command("chaos", "power-off", host)

    def power_on(self, host: str) -> None:
        self.command("chaos", "power-on", host)

    def write(self, endpoint: Endpoint, key: str, size: int = WRITE_BYTES) -> None:
        endpoint.request(f"{CORE}/configmaps", {"metadata": {"name": key}, "data": {"a": random_text(size)}})

    def keys(self, host: str) -> set[str]:
        return {it["metadata"]["name"] for it in self.member(host, READ_SECONDS).json(f"{CORE}/configmaps")["items"]}

    def term(self, host: str) -> int:
        return self.metric(host, "kontiki_store_term")

    def clients(self, host: str) -> list[Client]:
        services = {it["metadata"]["name"]: it["spec"]["clusterIP"] for it in self.api(f"{CORE}/services")["items"]}
        # This is the request that an agent makes for a pod's token.
        pod = {"apiVersion": "v1", "kind": "Pod", "name": self.pods(host)[0]["metadata"]["name"]}
        request = {"spec": {"expirationSeconds": 3607, "boundObjectRef": pod}}
        token = self.api(f"{CORE}/serviceaccounts/default/token", request)["status"]["token"]
        api = Endpoint(services["kubernetes"], 443, WRITE_SECONDS, self.pod_tls, {"Authorization": f"Bearer {token}"})
        # The cookie fills a packet, so that a wrong MTU shows.
        cookie = {"Cookie": f"session={random_text(1600)}"}
        service = Endpoint(services["web"], 80, WEB_SECONDS, headers=cookie)
        ingress = Endpoint(self.addresses[host], 80, WEB_SECONDS, headers=cookie)
        return [
            self.writer(host),
            Client("pod-writes", WRITE_SECONDS, lambda key: self.write(api, key)),
            Client("service", WEB_SECONDS, lambda _: service.request("/"), writes=False),
            Client("ingress", WEB_SECONDS, lambda _: ingress.request("/"), writes=False),
        ]

    def pods(self, host: str) -> list[Json]:
        """The ready pods of a machine."""
        return list(filter(is_up, self.api(f"{CORE}/pods?fieldSelector=spec.nodeName={host}")["items"]))

    def containers(self, hosts: list[str]) -> set[str]:
        return {pod["status"]["containerStatuses"][0]["containerID"] for host in hosts for pod in self.pods(host)}

    def ready_since(self, host: str) -> str:
        return str(ready_condition(self.api(f"/api/v1/nodes/{host}"))["lastTransitionTime"])

    def is_well(self) -> bool:
        return super().is_well() and all(map(is_up, self.api("/api/v1/nodes")["items"])) and all(map(self.pods, HOSTS))

    def problems(self) -> list[str]:
        """The first line of each problem that `kontiki why` lists."""
        command = [str(self.program), "why", "--output=json", f"--dir={self.root}"]
        try:
            done = subprocess.run(command, text=True, capture_output=True, timeout=READ_SECONDS, check=False)
        except subprocess.TimeoutExpired as error:
            raise TimeoutError(f"no output within {READ_SECONDS} s") from error
        if not done.stdout:
            raise OSError(" ".join(done.stderr.split()))
        problems = json.loads(done.stdout)["problems"]
        return [f"{it['object']['kind'].lower()}/{it['object']['name']}: {it['message']}" for it in problems]
