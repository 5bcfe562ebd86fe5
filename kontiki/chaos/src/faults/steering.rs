//! Makes the local proxy and every agent prefer one master, so that a cut of that master hits them.
//!
//! A client stays with a master until that fails. So the API port of the other masters is blocked until all clients have moved, and
//! then opened again. The kernel's table of TCP connections shows where each one is.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::Ipv4Addr,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use kontiki_access::cluster::{Cluster, Host};
use kontiki_host::process::Process;
use tokio::time::{Instant, sleep};

use super::{
    cuts::{Direction, Group},
    filter::{API_PORT, Filter, Packets},
    process,
    record::{self, Undo},
};

/// How long steering usually takes; schedules leave room for it.
pub(crate) const USUAL: Duration = Duration::from_secs(2);
/// How long clients may take to leave the other masters, and to find them again.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);
/// From a probe's connection to its response, on a busy machine.
const FIRST_PROBE: Duration = Duration::from_millis(300);
/// On a busy machine a late probe may move a client away again.
const ATTEMPTS: usize = 3;
const POLL: Duration = Duration::from_millis(50);
/// The state of a connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

/// A client's open API connections, by master. One to each master that it reaches is its probe.
type Connections = BTreeMap<Ipv4Addr, usize>;

/// Moves all clients to `victim`. The outer error is a failure of the harness; the inner one names a client that did not move.
pub(crate) async fn steer(cluster: &Cluster, victim: &Host) -> Result<Result<(), String>> {
    let clients = clients(cluster)?;
    let others: Vec<String> =
        cluster.masters().map(|host| host.name.clone()).filter(|name| *name != victim.name).collect();
    let filter = Filter::new(cluster, &others, &[Group::Clients, Group::Nodes], Direction::In, Packets::ApiRequests);
    let undo: Vec<Undo> = others.iter().cloned().map(Undo::Unfilter).collect();
    let prefers = |connections: &Connections| prefers(connections, victim.address);
    let mut elsewhere = None;
    for _ in 0..ATTEMPTS {
        record::add(cluster, &undo)?;
        filter.add(cluster, LEAVE_TIMEOUT)?;
        wait_for(&clients, LEAVE_TIMEOUT, |connections| connections.len() == 1 && prefers(connections)).await?;
        record::heal_one(cluster, &undo)?;
        // A client that does not find the others again is for the oracles to notice.
        wait_for(&clients, RETURN_TIMEOUT, |connections| connections.len() > others.len()).await?;
        sleep(FIRST_PROBE).await;
        elsewhere = wait_for(&clients, FIRST_PROBE, prefers).await?;
        if elsewhere.is_none() {
            break;
        }
    }
    Ok(elsewhere.map_or(Ok(()), |client| Err(format!("{client} does not prefer {}", victim.name))))
}

fn clients(cluster: &Cluster) -> Result<Vec<(String, Process)>> {
    let Some(proxy) = Process::load(&cluster.dir.join("proxy.pid")) else { bail!("the local proxy does not run") };
    let mut clients = vec![("the local proxy".to_owned(), proxy)];
    for host in cluster.workers().filter(|host| !host.master) {
        clients.push((format!("the agent of {}", host.name), process::of(cluster, &host.name, "agent")?));
    }
    Ok(clients)
}

/// Waits until the condition holds for all clients; after the timeout, returns one for which it does not.
async fn wait_for(
    clients: &[(String, Process)],
    timeout: Duration,
    holds: impl Fn(&Connections) -> bool,
) -> Result<Option<String>> {
    let deadline = Instant::now() + timeout;
    loop {
        let mut failing = None;
        for (name, process) in clients {
            if !holds(&connections(process).with_context(|| format!("cannot read the connections of {name}"))?) {
                failing = Some(name.clone());
            }
        }
        if failing.is_none() || Instant::now() > deadline {
            return Ok(failing);
        }
        sleep(POLL).await;
    }
}

/// More than a probe goes to this master, and more than to any other.
fn prefers(connections: &Connections, master: Ipv4Addr) -> bool {
    let to_master = connections.get(&master).copied().unwrap_or_default();
    to_master > 1 && connections.iter().all(|(other, count)| *other == master || *count < to_master)
}

fn connections(process: &Process) -> Result<Connections> {
    let inode = |entry: fs::DirEntry| {
        let target = fs::read_link(entry.path()).ok()?;
        Some(target.to_str()?.strip_circumfix("socket:[", ']')?.to_owned())
    };
    let sockets = fs::read_dir(format!("/proc/{}/fd", process.pid()))?.flatten().filter_map(inode).collect();
    Ok(count(&fs::read_to_string(format!("/proc/{}/net/tcp", process.pid()))?, &sockets))
}

/// Reads `/proc/net/tcp`: the established API connections among these sockets.
fn count(table: &str, sockets: &BTreeSet<String>) -> Connections {
    let master = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let (address, port) = fields.get(2)?.split_once(':')?;
        let is_api = u16::from_str_radix(port, 16).ok()? == API_PORT;
        let address = Ipv4Addr::from(u32::from_str_radix(address, 16).ok()?.to_ne_bytes());
        (is_api && *fields.get(3)? == ESTABLISHED && sockets.contains(*fields.get(9)?)).then_some(address)
    };
    let mut connections = Connections::new();
    for master in table.lines().filter_map(master) {
        *connections.entry(master).or_default() += 1;
    }
    connections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_prefers_the_master_that_gets_more_than_its_probe() {
        let [m1, m2] = [11, 12].map(|last| Ipv4Addr::new(10, 213, 7, last));
        let line = |to: Ipv4Addr, port: u16, state: &str, inode: u32| {
            let to = u32::from_ne_bytes(to.octets());
            format!("0: 0100007F:9C40 {to:08X}:{port:04X} {state} 0:0 00:0 0 0 0 {inode} 1\n")
        };
        let sockets = (1..=5).map(|inode| inode.to_string()).collect();
        // Its probes, another port, a connection that is not open yet, and one of another process.
        let mut table = [(m1, 6443, "01", 1), (m2, 6443, "01", 2), (m2, 2379, "01", 3), (m2, 6443, "02", 4)]
            .into_iter()
            .chain([(m2, 6443, "01", 9)])
            .map(|(to, port, state, inode)| line(to, port, state, inode))
            .collect::<String>();
        assert_eq!(count(&table, &sockets), Connections::from([(m1, 1), (m2, 1)]));
        assert!(!prefers(&count(&table, &sockets), m1));
        table.push_str(&line(m1, 6443, "01", 5));
        assert!(prefers(&count(&table, &sockets), m1) && !prefers(&count(&table, &sockets), m2));
    }
}
