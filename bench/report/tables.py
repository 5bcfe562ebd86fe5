"""The marked blocks of the pages: which figures of which parts each shows. Sizes are taken from the output too."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from output import Output, Row, numbers, value
from parts import PARTS
from records import Setup

# The pages show nothing of these parts, so they can be written without them.
UNPUBLISHED = ["watches", "admission", "large-single"]
PUBLISHED = [part for part in PARTS if part not in UNPUBLISHED]

Lines = Iterator[str]


@dataclass(frozen=True)
class Results:
    setup: Setup
    outputs: dict[str, Output]

    def __getitem__(self, part: str) -> Output:
        return self.outputs[part]


def line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def head(*titles: str) -> Lines:
    yield line(*titles)
    yield "|---" * len(titles) + "|"


def with_failures(row: Row, column: str, pattern: str, form: str = "") -> str:
    """A figure of a load. Failed requests are never hidden."""
    failures = re.search(r"[,;] [1-9]\d*( of \d+)? failed", row.cell(column))
    return row.figure(column, pattern, form) + (failures[0] if failures else "")


def span(figures: list[str]) -> str:
    least = min(figures, key=value)
    most = max(figures, key=value)
    return least if least == most else f"{least} to {most}"


def setup(results: Results) -> Lines:
    it = results.setup
    [appends] = numbers(results["store"].line("raw append"), "#/s")
    kubernetes = results["api"].line("kube-apiserver is ").split()[2].rstrip(",")
    yield f"`make bench` measured commit {it.commit} (version {it.version}), built by `make {it.build}`, beside Kubernetes {kubernetes} and etcd {it.etcd},"
    yield f"on a machine with {it.machine}, whose disk completes {appends} appends of 512 B with `fdatasync` a second."


def api(results: Results) -> Lines:
    servers = ["1 master", "3 masters", "3 kube-apiservers"]
    yield from head("requests a second", *servers, "p99: 3 masters, peer")
    for title, name in {
        "get a ConfigMap": "ConfigMaps: get",
        "update a ConfigMap": "ConfigMaps: update",
        "create a ConfigMap": "ConfigMaps: create",
        "list 500 ConfigMaps": "ConfigMaps: list of 500",
        "get a pod": "pods: get",
        "update a pod": "pods: update",
        "create a pod": "pods: create",
        "get a custom resource": "custom resources: get",
        "update a custom resource": "custom resources: update",
        "create a custom resource": "custom resources: create",
    }.items():
        row = results["api"].row(name)
        rates = [with_failures(row, server, "#/s", "#") for server in servers]
        yield line(title, *rates, ", ".join(row.figure(server, "p99 # ms", "# ms") for server in servers[1:]))


def store(results: Results) -> Lines:
    output = results["store"]
    servers = ["Kontiki*", "etcd*"]
    yield from head("load", "Kontiki, 3 masters", "etcd, 3 members", "Kontiki / etcd")
    for title, name in {
        "put 256 B, 1 client": "put 256 B, 1 client",
        "put 256 B, 64 clients": "put 256 B, 64 clients",
        "put 256 B, 1,000 clients": "put 256 B, 1000 clients",
        "linearizable get, 64 clients": "get, linearizable, 64 clients",
        "compare-and-swap (get, txn), 64 clients": "compare-and-swap *, 64 clients",
        "list 500 of 100,000 1 KiB keys, 8 clients": "list 500 of 100 k keys × 1 KiB, 8 clients",
    }.items():
        row = output.row(name)
        cells = [with_failures(row, server, "#/s, p50 # ms, p99 # ms") for server in servers]
        yield line(title, *cells, row.figure("ours / etcd", "#×"))

    latency = ("p50 # ms, p99 # ms", "")
    times = ("# s median, # s worst of #", "median # s, worst # s of #")
    for title, name, (pattern, form) in [
        ("1,000 watches on 50 streams, 30 puts/s", "watch, 1000 watches on 50 streams, 30 puts/s", latency),
        ("10,000 watches on one member, 3 puts/s", "watch, 10,000 watches * one member, 3 puts/s", latency),
        ("memory per member, 100,000 1 KiB keys", "memory, 100 k keys × 1 KiB", ("# to # MiB", "")),
        ("restart with those keys", "restart to serving, 100 k keys × 1 KiB", times),
        ("write gap, graceful leader shutdown, 64 writers", "graceful leader shutdown under 64 writers*", times),
        ("write gap, leader killed, 64 writers", "leader killed under 64 writers*", times),
    ]:
        yield line(title, *(with_failures(output.row(name), server, pattern, form) for server in servers), "")


def failover(results: Results) -> Lines:
    rows = [results["failover"].row(fault) for fault in ["killed", "paused", "partitioned"]]
    clients = ["gap on the etcd port", "gap through the kubeconfig"]
    yield from head(rows[0].head[0], *clients, "acknowledged writes lost")
    for row in rows:
        gaps = [row.figure(client, "median # s, worst # s") for client in clients]
        yield line(row.cells[0], *gaps, row.figure("writes lost", "# of #"))


def connected(results: Results) -> Lines:
    output = results["connected"]

    def result(name: str, pattern: str = "#") -> str:
        return output.row(name).number("result", pattern)

    empty = result("at rest without pods: cores", "all masters #")
    full = result("at rest with all pods: cores", "all masters #")
    each = result("*a node at rest*", "#%")
    rollout = output.row("until a rollout has replaced # pods behind a Service")
    [pods] = numbers(rollout.cells[0], "# pods")
    cpu = result("in the rollout: the masters' CPU time*", "# s")
    peaks = [
        max((row.number("result", f"{master} # MiB") for row in output.rows("*: peak memory", 5)), key=value)
        for master in ["m1", "m2", "m3"]
    ]

    yield from head("measurement", "result")
    yield line(
        "cores that all masters use at rest", f"{empty} without pods, {full} with them; {each}% of a core for each node"
    )
    yield line(
        f"a rollout of {pods} pods behind a Service",
        f"{rollout.figure('result', '# s')}, and {cpu} s of the masters' CPU time",
    )
    yield line("peak resident memory of a master", f"{span(peaks)} MiB")
    yield line("the leader loses power, until all nodes watch again", f"{result('* loses power *', '# s')} s")
    yield line("nodes whose Lease lapsed", result("nodes whose Lease ever lapsed"))
    yield line("nodes that were ever NotReady", result("nodes that were ever NotReady"))


def large(results: Results) -> Lines:
    row = results["large"].row
    empty = row("at rest without pods: cores of all masters").number("result")
    full = row("at rest with all pods: cores of all masters").number("result")
    latency = "p50 # ms, p99 # ms, worst # ms"
    peaks = numbers(row("resident memory of each master (peak)").cell("result"), "(# MiB)")

    yield from head("measurement", "result")
    yield line("cores that all masters use at rest", f"{empty} without pods, {full} with them")
    yield line("until all pods are Running", row("until all pods are Running").figure("result", "# s"))
    for when in ["meanwhile", "afterwards"]:
        writes = row(f"writes of another client {when}")
        yield line(f"the other client's writes {when}", with_failures(writes, "result", latency))
    yield line("peak resident memory of a master", f"{span(peaks)} MiB")
    # They are counted again after the leader's death, unless the simulator has lost its master by it.
    name = "nodes that were ever NotReady"
    recounts = [it for it in results["large"].table_rows if it.cells[0] == f"{name}, after that too"]
    yield line(name, [row(name), *recounts][-1].number("result"))
    bound = row("leader killed, until that pod is bound").figure("result", "# s")
    yield line("leader killed, until a new Deployment's pod is bound", bound)


def scheduling(results: Results) -> Lines:
    output = results["scheduling"]

    def rate(row: Row) -> str:
        # The last cell says if nodes were NotReady meanwhile.
        _, separator, remark = row.cell("idle cores").partition(";")
        return row.figure("pods bound", "#/s") + separator + remark

    yield from head("measurement", "Kontiki", "Kubernetes")
    for row in output.rows("# | Kontiki", 2):
        peer = output.row(f"{row.cells[0]} | Kubernetes")
        yield line(f"pods bound on {row.number('nodes')} nodes", rate(row), rate(peer))
    row = results["scheduling-large"].row("# | Kontiki")
    yield line(f"pods bound on {row.number('nodes')} nodes", rate(row), "not measured")

    claims = [output.row(name) for name in ["Kontiki", "Kubernetes"]]
    [count] = numbers(claims[0].head[1], "# claims")
    yield line(f"{count} claims created and bound", *(row.figure("# claims *", "# s") for row in claims))


def node(results: Results) -> Lines:
    row = results["node"].row
    nodes = ["Kontiki", "kubelet, containerd, kube-proxy"]
    yield from head("measurement", *nodes)
    for name, pattern in {
        "create to Running, median of # pods": "# ms",
        "create to Running, worst of # pods": "# ms",
        "a Deployment of # pods until all run": "# s",
        "resident memory with # pods, without shims": "# MiB",
    }.items():
        yield line(row(name).cells[0], *(row(name).figure(column, pattern) for column in nodes))


def memory(results: Results) -> Lines:
    row = results["memory"].row("memory of a master (PSS), idle for a minute, two nodes")
    alone, shared = (row.figure(column, "to # MiB", "# MiB") for column in ["1 master", "3 masters"])
    # The three kube-apiservers come first, and then their etcd members.
    sizes = [value(size) for size in numbers(row.cell("3 kube-apiservers"), "# + # + # + # + # + # MiB")]
    apiserver = sorted(sizes[:3])[1]
    etcd = sorted(sizes[3:])[1]

    yield from head("memory", "1 master", "the largest of 3 masters", "kube-apiserver and etcd")
    yield line("PSS after an idle minute", alone, shared, f"{apiserver + etcd:,.0f} MiB ({apiserver:.0f} + {etcd:.0f})")


def ingress(results: Results) -> Lines:
    columns = {
        "HTTP requests/s": "#",
        "CPU time per HTTP request": "# µs",
        "HTTPS requests/s": "#",
        "CPU time per HTTPS request": "# µs",
        "peak memory": "# MiB",
    }
    yield from head("proxy", *columns)
    for proxy in ["Kontiki", "Traefik", "HAProxy"]:
        yield line(proxy, *(results["ingress"].row(proxy).figure(*column) for column in columns.items()))


def network(results: Results) -> Lines:
    output = results["network"]
    yield from head("path", "between the nodes", "between their pods", "ratio")
    for path in ["direct routes", "VXLAN"]:
        for link in ["# Gbit/s", "unlimited"]:
            row = output.row(f"{path} | {link}")
            rates = [row.figure(f"between the {ends}", "# Gbit/s") for ends in ["nodes", "pods"]]
            yield line(f"{path}, {row.cell('link')}", *rates, row.number("pods / nodes"))

    # The first tunnel is of the implementation that the agents use.
    tunnels = output.rows("* | # Mbit/s", 2)
    for row in tunnels:
        rates = [row.figure(f"between the {ends}*", "# Mbit/s") for ends in ["nodes", "pods"]]
        yield line(f"WireGuard, beside a tunnel of {row.cells[0]}", *rates, row.number("pods / by hand"))


def volumes(results: Results) -> Lines:
    yield from head("writes", "`local` volume", "host", "ratio")
    for name in [
        "appends with fdatasync, a second",
        "overwrites with fdatasync, a second",
        "sequential with one fsync, MiB/s",
    ]:
        row = results["volumes"].row(name)
        yield line(name, row.number("local volume"), row.number("host"), row.number("ratio"))


def images(results: Results) -> Lines:
    output = results["images"]
    yield from head("measurement", "Kontiki", "compared with")
    row = output.row("# layers of # MiB, each in files of 16 KiB")
    title = "a node pulls and unpacks {} layers of {} MiB in files of {} KiB".format(*numbers(row.cells[0], "#"))
    yield line(title, row.figure("Kontiki", "# s"), row.figure("containerd", "# s", "containerd: # s"))

    for link, remark in {"no limit": "", "12 MiB/s": ", with the registry's link at 12 MiB/s"}.items():
        # The first row of each pair is that of a single node.
        shared, unshared = (output.rows(f"{sharing} | # | {link}", 2)[1] for sharing in ["on", "off"])
        ready = "until all pods are ready"
        yield line(
            f"{shared.number('nodes')} nodes start one image{remark}",
            shared.figure(ready, "# s"),
            unshared.figure(ready, "# s", "without image sharing: # s"),
        )


def instructions(results: Results) -> Lines:
    yield from head("request", "thousand instructions")
    requests = [f"{verb} a ConfigMap" for verb in ["get", "create", "update"]]
    requests += [f"{verb} a pod" for verb in ["create", "update", "bind"]]
    for name in [*requests, "create and schedule a replica"]:
        yield line(name, results["instructions"].row(name).number("*/*"))


def many_pods(results: Results) -> Lines:
    row = results["many-pods"].row
    yield from head("measurement", "result")
    yield line("pods created", row("100,000 pods of 7 KiB: made").figure("1 master", "#/s"))
    yield line("the master's PSS a minute later", row("*: the same a minute later").figure("1 master", "# MiB"))
    for form in ["JSON", "protobuf"]:
        listed = row(f"*: a list of # as {form}, # MiB")
        pods, size = numbers(listed.cells[0], "a list of # as *, # MiB")
        yield line(f"a list of {pods} as {form}", f"{listed.figure('1 master', '# ms')} for {size} MiB")


def node_costs(results: Results) -> Lines:
    row = results["node"].row
    yield from head("CPU time", "result")
    for name in ["a master of three, with # workers", "* # more real nodes", "* # simulated nodes"]:
        yield line(f"at rest: {row(name).cells[0]}", row(name).figure("share of a core", "#%", "#% of a core"))
    for name in ["all masters", "all agents"]:
        rollout = row(name)
        [pods] = numbers(rollout.head[0], "rollout of # pods")
        costs = [f"{rollout.figure(size, '# s')} with {size}" for size in rollout.head[1:3]]
        yield line(f"replacing {pods} pods behind a Service: {name}", ", ".join(costs))


def rules(results: Results) -> Lines:
    output = results["rules"]
    yield from head("measurement", "result")
    for name in ["one endpoint", "one policy"]:
        yield line(f"a change of {name}, until in nftables", output.row(name).figure("until in the kernel", "# ms"))
    [size] = numbers(output.line("The agent's resident memory"), "# MiB")
    yield line("the agent's resident memory", f"{size} MiB")


def backups(results: Results) -> Lines:
    works = ["first backup", "backup after a change of 1%", "restore, flushed"]
    yield from head("data", *(f"{work}: Kontiki, restic" for work in works))
    for first in results["backups"].rows(f"# MiB | {works[0]}", 2):
        rows = [results["backups"].row(f"{first.cells[0]} | {work}") for work in works]
        times = [f"{row.figure('Kontiki', '# s')}, {row.figure('restic', '# s')}" for row in rows]
        yield line(first.figure("data", "# MiB"), *times)


def dashboard(results: Results) -> Lines:
    yield from head("measurement", "result")
    for title, start in {
        "first paint, with an empty cache": "first paint",
        "a list of 10,000 pods": "list of 10000 pods",
        "longest task while scrolling": "longest task while scrolling",
        "longest task while filtering": "longest task while filtering",
    }.items():
        # Two spaces come before the figure, but not before a number in its name or its limit.
        [milliseconds] = numbers(results["dashboard"].line(start), "  # ms")
        yield line(title, f"{milliseconds} ms")


BLOCKS: dict[str, Callable[[Results], Lines]] = {
    block.__name__.replace("_", "-"): block
    for block in [
        *[setup, api, store, failover, connected, large, scheduling, node, memory, ingress, network, volumes, images],
        *[instructions, many_pods, node_costs, rules, backups, dashboard],
    ]
}
