//! On a full disk, deletions work, other writes are rejected once the extra reserve is used, and recovery is automatic.

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use chaos_tests::{
    Cluster,
    cluster::{Server, TIMEOUT},
    command::{Said, run, succeed},
};
use kontiki_access::etcd::Access as EtcdAccess;
use nix::sys::signal::Signal;
use proto::etcdserverpb::{DeleteRangeRequest, kv_client::KvClient};
use testing::eventually_blocking;

use crate::program;

const REFUSED: &str = "etcdserver: mvcc: database space exceeded";
/// The disk's size: a little more than a master keeps free, and some for what it writes.
const DISK: &str = "size=176m";
const MIB: usize = 1 << 20;

/// A small file system over a master's data; gone when dropped.
struct SmallDisk {
    at: PathBuf,
}

impl SmallDisk {
    /// Puts it in place of a directory, with what that holds.
    fn over(folder: &Path) -> Self {
        let before = folder.with_extension("before");
        fs::rename(folder, &before).expect("the folder moves");
        fs::create_dir(folder).expect("a mount point");
        succeed(Command::new("mount").args(["-t", "tmpfs", "-o", DISK, "tmpfs"]).arg(folder));
        let disk = Self { at: folder.to_path_buf() };
        succeed(Command::new("cp").arg("-a").arg(before.join(".")).arg(folder));
        disk
    }

    fn filler(&self) -> PathBuf {
        self.at.join("filler")
    }

    /// Leaves this much free.
    fn fill_up_to(&self, free: u64) {
        let mut file = fs::File::options().create(true).append(true).open(self.filler()).expect("a file");
        let block = vec![1; MIB];
        let room =
            || nix::sys::statvfs::statvfs(&self.at).map(|s| s.blocks_available() * s.fragment_size()).unwrap_or(0);
        while room() > free {
            let part = usize::try_from(room() - free).unwrap_or(MIB).min(MIB);
            if file.write_all(&block[..part]).is_err() {
                return;
            }
        }
    }

    fn empty(&self) {
        fs::remove_file(self.filler()).expect("the filler goes");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a master that is being killed may still hold it.
        succeed(Command::new("umount").arg("--lazy").arg(&self.at));
    }
}

fn etcdctl(cluster: &Cluster, arguments: &[&str]) -> Said {
    run(&mut cluster.etcdctl_command(arguments))
}

fn until_ok(cluster: &Cluster, arguments: &[&str]) {
    eventually_blocking(TIMEOUT, || {
        let said = etcdctl(cluster, arguments);
        if said.success { Ok(()) } else { Err(said.all()) }
    });
}

fn until_refused(cluster: &Cluster) {
    eventually_blocking(TIMEOUT, || {
        let said = etcdctl(cluster, &["put", "/more", "value"]);
        if !said.success && said.all().contains(REFUSED) { Ok(()) } else { Err(said.all()) }
    });
}

/// Deletes keys of a megabyte that are not there, which takes a megabyte of log each; gives how many were done.
fn large_deletions(cluster: &Cluster, count: u8) -> usize {
    tls_provider::provider().install_default().ok();
    let access = EtcdAccess::load(&cluster.dir().join("etcd")).expect("the etcd certificate");
    let url = format!("https://{}:2379", cluster.masters()[0].1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let mut client = KvClient::new(access.channel(&url).expect("a channel"));
        let mut done = 0;
        for n in 0..count {
            let request = DeleteRangeRequest { key: vec![n + 1; MIB].into(), ..DeleteRangeRequest::default() };
            match client.delete_range(request).await {
                Ok(_) => done += 1,
                Err(_) => return done,
            }
        }
        done
    })
}

/// Stops a master and starts it again with its data on a small disk, and with so many extra segments in the log's reserve.
fn on_a_small_disk(cluster: &Cluster, master: &str, extra_segments: u8) -> (SmallDisk, Server) {
    cluster.signal(master, "server", Signal::SIGTERM);
    let pid = cluster.pid(master, "server");
    eventually_blocking(TIMEOUT, || {
        let state = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        if state.is_empty() || state.contains(") Z ") { Ok(()) } else { Err(state) }
    });
    let disk = SmallDisk::over(&cluster.host_dir(master, "server").join("data"));
    // The master makes them over its first minutes, and never on so small a disk.
    for extra in 0..4 {
        let zeros = vec![0; if extra < extra_segments { 16 * MIB } else { 0 }];
        fs::write(disk.at.join(format!("wal/{}.reserve", 3 + extra)), zeros).expect("a reserved segment");
    }
    (disk, cluster.start_server(master, &[]))
}

fn store_status(cluster: &Cluster) -> Said {
    run(Command::new(program()).args(["store", "status", "--dir"]).arg(cluster.dir()))
}

#[test]
fn a_full_disk_of_one_master_of_three_stops_nothing() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "3"]);
    let (disk, mut server) = on_a_small_disk(&cluster, "m3", 0);
    until_ok(&cluster, &["put", "/kept", "while there is room"]);
    disk.fill_up_to(0);
    let until_said = |full: bool| {
        eventually_blocking(TIMEOUT, || {
            let status = store_status(&cluster);
            let is_whole = status.success && !status.out.contains("silent");
            if is_whole && status.out.contains("NOSPACE") == full { Ok(()) } else { Err(status.all()) }
        });
    };
    until_said(true);
    for n in 0..20 {
        let said = etcdctl(&cluster, &["put", &format!("/more/{n}"), "value"]);
        assert!(said.success, "{}", said.all());
    }
    disk.empty();
    until_said(false);
    server.signal(Signal::SIGTERM);
    assert!(server.ended(), "{}", server.log());
}

#[test]
fn a_full_disk_refuses_what_needs_room_and_nothing_else_and_recovers_by_itself() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    until_ok(&cluster, &["put", "/kept", "before"]);
    for n in 0..20 {
        until_ok(&cluster, &["put", &format!("/goes/{n}"), "value"]);
    }
    let (disk, mut server) = on_a_small_disk(&cluster, "m1", 0);
    until_ok(&cluster, &["put", "/kept", "while there is room"]);

    // Little room: an alarm, and what needs room is refused.
    disk.fill_up_to(32 * MIB as u64);
    until_refused(&cluster);
    eventually_blocking(TIMEOUT, || {
        let alarms = etcdctl(&cluster, &["alarm", "list"]);
        if alarms.out.contains("NOSPACE") { Ok(()) } else { Err(alarms.all()) }
    });
    let status = store_status(&cluster);
    assert!(status.out.contains("NOSPACE"), "{}", status.all());
    assert_eq!(etcdctl(&cluster, &["get", "/kept"]).out, "/kept\nwhile there is room\n");
    until_ok(&cluster, &["del", "/goes/1"]);

    // No room at all: deletions go on out of the reserve, and after a kill as well.
    disk.fill_up_to(0);
    until_ok(&cluster, &["del", "/goes/2"]);
    let before = large_deletions(&cluster, 6);
    assert_eq!(before, 6, "{}", server.log());
    server.signal(Signal::SIGKILL);
    assert!(!server.ended());
    drop(server);
    let mut server = cluster.start_server("m1", &[]);
    until_ok(&cluster, &["del", "/goes/3"]);
    until_refused(&cluster);
    assert_eq!(etcdctl(&cluster, &["get", "/kept"]).out, "/kept\nwhile there is room\n");
    // More than reserve and all: the member waits, serves what it has, and does not die of it.
    let more = large_deletions(&cluster, 60);
    assert!(more < 60, "the disk was not full: {more} MiB of log were written to it");
    let read = etcdctl(&cluster, &["get", "/kept", "--consistency=s"]);
    assert_eq!(read.out, "/kept\nwhile there is room\n", "{}", read.all());
    assert!(server.runs(), "{}", server.log());

    // Room again: all goes on by itself.
    disk.empty();
    until_ok(&cluster, &["put", "/more", "after"]);
    eventually_blocking(TIMEOUT, || {
        let alarms = etcdctl(&cluster, &["alarm", "list"]);
        if alarms.success && alarms.out.trim().is_empty() { Ok(()) } else { Err(alarms.all()) }
    });
    let left = etcdctl(&cluster, &["get", "/goes/", "--prefix", "--keys-only"]).out;
    assert_eq!(left.lines().filter(|line| line.starts_with("/goes/")).count(), 17, "{left}");
    eprintln!("on the full disk {} MiB of deletions were logged", before + more);
    server.signal(Signal::SIGTERM);
    assert!(server.ended(), "{}", server.log());
}

#[test]
fn all_writes_go_on_while_the_extra_reserve_lasts() {
    let cluster = Cluster::up(program(), &["--workers", "0", "--masters", "1"]);
    let (disk, mut server) = on_a_small_disk(&cluster, "m1", 3);
    until_ok(&cluster, &["put", "/kept", "while there is room"]);
    disk.fill_up_to(0);
    eventually_blocking(TIMEOUT, || {
        let log = server.log();
        if log.contains("writes go on from the log's reserve") { Ok(()) } else { Err(log) }
    });
    assert_eq!(large_deletions(&cluster, 24), 24, "{}", server.log());
    let said = etcdctl(&cluster, &["put", "/kept", "on the full disk"]);
    assert!(said.success, "{}", said.all());
    server.signal(Signal::SIGTERM);
    assert!(server.ended(), "{}", server.log());
    drop(server);

    let server = cluster.start_server("m1", &[]);
    until_ok(&cluster, &["put", "/more", "after a restart"]);
    assert_eq!(etcdctl(&cluster, &["get", "/kept"]).out, "/kept\non the full disk\n");
    while disk.at.join("wal/3.reserve").exists() {
        assert_eq!(large_deletions(&cluster, 4), 4, "{}", server.log());
    }
    until_refused(&cluster);
}
