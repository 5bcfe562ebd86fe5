"""The parts of `make bench`, in the order in which they run."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Part:
    """One run of a benchmark. {build} is the directory of the benchmark programs, and {root} the repository."""

    command: str
    # The flags of a real run.
    full: str = ""
    # Those of a smoke run: the smallest sizes that still print every row of the pages.
    smoke: str = ""

    def words(self, is_smoke: bool) -> list[str]:
        return f"{self.command} {self.smoke if is_smoke else self.full}".split()


BENCH = "{build}/kontiki-bench"
KONTIKI = "--kontiki {kontiki}"
API = f"{BENCH}-api {KONTIKI}"
CLUSTER = f"{BENCH}-cluster {KONTIKI}"
SHORT = "--seconds 1 --runs 1"
TINY_CLUSTER = "--large-nodes 2 --large-pods 20 --rest-seconds 1"

PARTS = {
    "store": Part(f"{BENCH} {KONTIKI}", smoke="--seconds 1"),
    "api": Part(f"{API} --loads get,list,update,create", smoke=SHORT),
    "memory": Part(f"{API} --only memory"),
    "many-pods": Part(f"{API} --only pods"),
    "watches": Part(f"{API} --only delivered,selector,ready", smoke=SHORT),
    "admission": Part(f"{API} --only admission", smoke=SHORT),
    "instructions": Part("{root}/bench/instructions.py {kontiki}"),
    "failover": Part(f"{CLUSTER} --only failover", smoke="--leader-losses 1"),
    "scheduling": Part(
        f"{CLUSTER} --only kontiki,kubernetes,claims",
        full="--nodes 100,1000",
        smoke="--nodes 2,4 --pods 20 --kubernetes-pods 20 --claims 10",
    ),
    # Kubernetes is left out, because it has not finished at this size on two cores.
    "scheduling-large": Part(f"{CLUSTER} --only kontiki", full="--nodes 5000", smoke="--nodes 8 --pods 20"),
    "connected": Part(
        f"{CLUSTER} --only connected", smoke="--connected-nodes 2 --connected-pods 4 --connected-seconds 30"
    ),
    "large": Part(f"{CLUSTER} --only large --large-masters 3", full="--large-nodes 5000", smoke=TINY_CLUSTER),
    "large-single": Part(f"{CLUSTER} --only large --large-masters 1", full="--large-nodes 5000", smoke=TINY_CLUSTER),
    "node": Part(f"{BENCH}-node {KONTIKI}", smoke="--sequential 2 --burst 2 --rest 1 --nodes-at-rest 1"),
    "network": Part(f"{BENCH}-network {KONTIKI}", smoke=SHORT),
    "ingress": Part(f"{BENCH}-ingress {KONTIKI} --traefik {{root}}/target/tools/bin/traefik", smoke=SHORT),
    "rules": Part(f"{BENCH}-rules {KONTIKI}", smoke="--services 2 --policies 20 --changes 2"),
    "volumes": Part(f"{BENCH}-volumes {KONTIKI}", smoke="--pods 1"),
    "backups": Part(f"{BENCH}-backups {KONTIKI}", smoke="--mebibytes 32,64"),
    "images": Part(f"{BENCH}-images {KONTIKI}", smoke="--nodes 2 --mebibytes 1 --pull-mebibytes 1"),
    "dashboard": Part("{root}/tools/ui bench {kontiki}"),
}
