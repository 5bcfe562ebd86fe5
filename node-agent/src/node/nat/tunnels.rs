//! Keeps a [tunnel](client::tunnel) to each master that sees this node behind NAT, or cannot connect to it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use client::Masters;
use client::masters::ObservedAddress;
use client::tunnel::{self, Accept};
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// The pause before the next tunnel doubles from the first to the second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// After a tunnel that has lasted so long, it is the first again.
const STABLE_AFTER: Duration = Duration::from_secs(10);

type ObservedAddresses = BTreeMap<SocketAddr, ObservedAddress>;

/// Dropping it closes the tunnels.
pub(crate) async fn keep(masters: Masters, node_ip: IpAddr, accept: Arc<Accept>) -> Infallible {
    masters.offer_tunnels();
    let (mut changes, mut tasks) = (masters.changes(), BTreeMap::<SocketAddr, AbortOnDropHandle<()>>::new());
    loop {
        let known: Vec<SocketAddr> = masters.list().into_iter().map(|(address, _)| address).collect();
        tasks.retain(|address, _| known.contains(address));
        for address in known {
            let start = || tokio::spawn(keep_one(masters.clone(), address, node_ip, accept.clone()).boxed());
            tasks.entry(address).or_insert_with(|| AbortOnDropHandle::new(start()));
        }
        // `masters` holds the sender.
        changes.changed().await.ok();
    }
}

async fn keep_one(masters: Masters, address: SocketAddr, node_ip: IpAddr, accept: Arc<Accept>) {
    let needed = |all: &ObservedAddresses| {
        let observed = *all.get(&address)?;
        let is_behind_nat = !super::is_own(observed.seen, node_ip);
        (is_behind_nat || observed.wants_tunnel).then_some((observed, is_behind_nat))
    };
    let mut pause = PAUSE.0;
    loop {
        let (ObservedAddress { seen, master, .. }, is_behind_nat) = until(&masters, &needed).await;
        let begun = Instant::now();
        let run = async {
            match tunnel::connect(&masters, address, is_behind_nat).await {
                Ok(io) => {
                    tracing::info!(master = %address, is_behind_nat, "opened a tunnel");
                    let reason = tunnel::serve(io, accept.clone()).await;
                    tracing::info!(master = %address, %reason, "a tunnel has ended");
                }
                // A refusal of this node is reported by the rest of the agent, which gets it too.
                Err(error) => tracing::debug!(master = %address, %error, "cannot open a tunnel"),
            }
        };
        // The node has a new address, or reaches this master at a better one.
        let outdated = |all: &ObservedAddresses| {
            all.iter().any(|(via, now)| now.master == master && (*via, now.seen) != (address, seen)).then_some(())
        };
        tokio::select! {
            () = run => {}
            () = until(&masters, &outdated) => {}
        }
        if begun.elapsed() >= STABLE_AFTER {
            pause = PAUSE.0;
        }
        sleep(pause).await;
        pause = (2 * pause).min(PAUSE.1);
    }
}

async fn until<T>(masters: &Masters, find: &impl Fn(&ObservedAddresses) -> Option<T>) -> T {
    let mut changes = masters.changes();
    loop {
        if let Some(found) = find(&masters.observed_addresses()) {
            return found;
        }
        changes.changed().await.ok();
    }
}
