"""The rows of the table. The same code injects each fault into Kontiki and into etcd."""

import contextlib
import os
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from cluster import HOSTS, READ_SECONDS, Cluster
from system import every, run, wait_for, within

LARGE = "ip length > 1400"
CPU_PERIOD_MICROS = 100_000


@dataclass(frozen=True)
class Target:
    """Where a fault strikes. Closing `repair` ends the fault."""

    cluster: Cluster
    leader: str
    sick: list[str]
    repair: contextlib.ExitStack


def share(percent: int) -> str:
    return f"ether type ip numgen random mod 100 < {percent}"


def drop(target: Target, *matches: str) -> None:
    """The switch drops such packets between the machines. It spares the observer, which is at the port `root`."""
    rules = "".join(f'iifname != "root" oifname != "root" {match} drop\n' for match in matches)
    table = f"table bridge fault {{\nchain forward {{\ntype filter hook forward priority 0\n{rules}}}\n}}\n"
    target.cluster.run_on("fabric", "nft -f -", table)
    target.repair.callback(target.cluster.run_on, "fabric", "nft delete table bridge fault")


def drop_on_link(target: Target, match: str) -> None:
    drop(target, *(f'{side} "p-{target.sick[0]}" {match}' for side in ("iifname", "oifname")))


def drop_on_path(target: Target) -> None:
    ends = f'{{ "p-{target.leader}", "p-{target.sick[0]}" }}'
    drop(target, f"iifname {ends} oifname {ends} {LARGE}")


def limit_bandwidth(target: Target) -> None:
    for host in target.sick:
        for place, link in (("fabric", f"p-{host}"), (host, "eth0")):
            target.cluster.run_on(place, f"tc qdisc add dev {link} root tbf rate 1mbit burst 16kb latency 400ms")
            target.repair.callback(target.cluster.run_on, place, f"tc qdisc delete dev {link} root")


def write_over_slow_link(target: Target) -> None:
    limit_bandwidth(target)
    target.cluster.write(target.cluster.member(target.leader, READ_SECONDS), "large", 900_000)


def flap(target: Target) -> None:
    def interrupt() -> None:
        target.cluster.run_on("fabric", f"ip link set p-{target.sick[0]} down")
        time.sleep(1)
        target.cluster.run_on("fabric", f"ip link set p-{target.sick[0]} up")

    target.repair.enter_context(every(3, interrupt))


def limit_cpu(target: Target, percent: int) -> None:
    root, quota = Path("/sys/fs/cgroup"), CPU_PERIOD_MICROS * percent // 100
    if (root / "cgroup.controllers").exists():
        (root / "cgroup.subtree_control").write_text("+cpu")
        setting = "cpu.max"
    else:
        root, setting = root / "cpu", "cpu.cfs_quota_us"
    for host in target.sick:
        group = root / f"sick-machines-{os.getpid()}-{host}"
        group.mkdir()
        target.repair.callback(remove_cgroup, group)
        (group / setting).write_text(str(quota))
        (group / "cgroup.procs").write_text(str(target.cluster.pid(host)))


def remove_cgroup(group: Path) -> None:
    for pid in (group / "cgroup.procs").read_text().split():
        (group.parent / "cgroup.procs").write_text(pid)
    group.rmdir()


def restart_all(cluster: Cluster, while_off: Callable[[str], object] = lambda _: None) -> None:
    for step in (cluster.power_off, while_off, cluster.power_on):
        for host in HOSTS:
            step(host)


def mount_disks(cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
    """Gives each member a file system that can be frozen alone."""

    def mount(host: str) -> None:
        image = cluster.directory / f"{host}.img"
        run("mkfs.ext4", "-q", "-d", cluster.data(host), image, "4G")
        run("mount", "-o", "loop", image, cluster.data(host))
        cleanup.callback(run, "umount", "--lazy", cluster.data(host))

    restart_all(cluster, mount)


def freeze_disk(target: Target) -> None:
    data = target.cluster.data(target.sick[0])
    if not data.is_mount():
        raise OSError(f"{data} is no mount point, so freezing it would freeze this machine's disk")
    run("fsfreeze", "--freeze", data)
    target.repair.callback(run, "fsfreeze", "--unfreeze", data)


def set_clock(cluster: Cluster, host: str, ahead_seconds: int) -> None:
    cluster.data(host).with_name("clock").write_text(f"{ahead_seconds * 1000}\n")


def advance_clock(target: Target, hours: int) -> None:
    set_clock(target.cluster, target.sick[0], hours * 3600)
    target.repair.callback(set_clock, target.cluster, target.sick[0], 0)


def boot_in_1970(target: Target) -> None:
    ahead = 30 - int(time.time())
    restart_all(target.cluster, lambda host: set_clock(target.cluster, host, ahead))
    time.sleep(10)
    for host in HOSTS:
        set_clock(target.cluster, host, 0)


def elect_with_old_disk(target: Target) -> None:
    """Two members acknowledge writes. One returns from an older copy of its disk, and votes for the third."""
    cluster, witness, restored = target.cluster, target.leader, target.sick[0]
    (absent,) = set(HOSTS) - {witness, restored}
    copy = cluster.directory / "old-disk"
    cluster.power_off(restored)
    run("cp", "-a", cluster.data(restored), copy)
    cluster.power_on(restored)
    wait_for(f"the return of {restored}", lambda: cluster.takes_writes(restored))
    cluster.power_off(absent)
    wait_for(f"a write without {absent}", lambda: cluster.takes_writes(witness))
    time.sleep(12)
    cluster.power_off(witness)
    cluster.power_off(restored)
    shutil.rmtree(cluster.data(restored))
    copy.rename(cluster.data(restored))
    cluster.power_on(restored)
    cluster.power_on(absent)
    # A store that waits for the witness here is right too.
    if within(30, lambda: cluster.takes_writes(absent)):
        time.sleep(5)
    cluster.power_on(witness)


def mark_logs(cluster: Cluster, _: contextlib.ExitStack) -> None:
    for host in HOSTS:
        cluster.write(cluster.member(host, READ_SECONDS), f"damage-on-{host}")


def flip_bits(target: Target) -> None:
    """Damages another entry in each running member's log. All restart when the row's time is over."""
    for host in HOSTS:
        for log in target.cluster.data(host).rglob("*.wal"):
            offset = log.read_bytes().find(f"damage-on-{host}".encode())
            if offset >= 0:
                with log.open("r+b") as file:
                    os.pwrite(file.fileno(), bytes([ord("d") ^ 1]), offset)
                    os.fsync(file)
                break
        else:
            raise OSError(f"no log of {host} has the entry to damage")
    target.repair.callback(restart_all, target.cluster)


def cut_power(target: Target) -> None:
    target.cluster.power_off(target.sick[0])
    target.repair.callback(target.cluster.power_on, target.sick[0])


@dataclass(frozen=True)
class Row:
    summary: str
    inject: Callable[[Target], None]
    sick: Literal["leader", "follower", "all"] = "leader"
    prepare: Callable[[Cluster, contextlib.ExitStack], None] | None = None
    # Requests a second, for each client.
    rate: float = 5
    sets_clocks: bool = False
    # The fault restarts every machine. Times then count from the end of `inject`, and lost pods mean nothing.
    restarts: bool = False


ROWS = {
    "leader-mtu": Row("the leader's link drops packets over 1,400 bytes", lambda it: drop_on_link(it, LARGE)),
    "path-mtu": Row("one path from the leader drops packets over 1,400 bytes", drop_on_path, "follower"),
    "slow-follower": Row("a follower has 1 Mbit/s", limit_bandwidth, "follower"),
    "large-write": Row("a follower has 1 Mbit/s, and one write has 900 KB", write_over_slow_link, "follower"),
    "loss-10": Row("the leader loses 10% of its packets", lambda it: drop_on_link(it, share(10))),
    "loss-30": Row("the leader loses 30% of its packets", lambda it: drop_on_link(it, share(30))),
    "starved-leader": Row("the leader has 3% of a core", lambda it: limit_cpu(it, 3)),
    "flapping": Row("the leader's link is down for one second in three", flap),
    "one-way-cut": Row("the leader sends, but receives nothing", lambda it: drop(it, f'oifname "p-{it.leader}"')),
    "hung-disk": Row("the leader's disk hangs", freeze_disk, prepare=mount_disks),
    "clock-2h": Row("the leader's clock is two hours ahead", lambda it: advance_clock(it, 2), sets_clocks=True),
    "clock-400d": Row("the leader's clock is 400 days ahead", lambda it: advance_clock(it, 400 * 24), sets_clocks=True),
    "boot-1970": Row("all boot in 1970, and then get the time", boot_in_1970, "all", sets_clocks=True, restarts=True),
    "old-snapshot": Row("a member votes from an old copy of its disk", elect_with_old_disk, "follower", restarts=True),
    "flipped-bits": Row("a bit flips in every log, and later all restart", flip_bits, "all", mark_logs, restarts=True),
    "power-cut": Row("the leader loses power", cut_power),
    "no-false-alarms": Row("every path loses 2% of its packets", lambda it: drop(it, share(2)), "all", rate=1),
    "equally-slow": Row("each member has 10% of a core", lambda it: limit_cpu(it, 10), "all", rate=1),
}
