//! `--api-vip`: an address for the API that the Raft leader holds, so that it needs no election of its own.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kontiki_access::{
    store_report::host,
    vip_record::{decode, encode, row},
};
use kontiki_pki::records;
use linux::virtual_address::{self, VirtualAddress};
use store::Store;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// A quarter of the address's lifetime.
const RENEW_EVERY: Duration = Duration::from_millis(500);
/// A crashed holder's kernel answers for the address until it expires, so a new holder announces often for longer than that.
const TAKEOVER: Duration = Duration::from_secs(5);
const TAKEOVER_EVERY: Duration = Duration::from_millis(100);
const ANNOUNCE_EVERY: Duration = Duration::from_secs(5);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
const PUBLISH_RETRY: Duration = Duration::from_millis(200);

/// Fails unless a master that others reach at `advertised` can hold the address. Changes nothing.
pub fn check(address: IpAddr, advertised: Option<IpAddr>) -> Result<()> {
    ensure!(
        advertised.is_none_or(|own| own.is_ipv4() == address.is_ipv4()),
        "--api-vip {address} must be of the same IP family as --advertise-address"
    );
    let is_link_local = matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
    ensure!(!is_link_local, "--api-vip {address} is link-local, which clients cannot use: choose another");
    virtual_address::check(address).with_context(|| format!("--api-vip {address}"))
}

/// Holds the address, if there is one, whenever this master leads.
pub(crate) async fn run(
    store: Store,
    address: Option<IpAddr>,
    advertised: IpAddr,
    stop: CancellationToken,
) -> Result<()> {
    let Some(address) = address else {
        stop.run_until_cancelled(publish(&store, None)).await;
        stop.cancelled().await;
        return Ok(());
    };
    check(address, Some(advertised))?;
    let virtual_address = VirtualAddress::open(address).await.with_context(|| format!("--api-vip {address}"))?;
    let mut holder = Holder { address, virtual_address, last_error: None };
    stop.run_until_cancelled(async { tokio::join!(publish(&store, Some(address)), holder.follow(&store)) }).await;
    holder.release().await;
    stop.cancelled().await;
    Ok(())
}

/// Makes this master's row say what its flag says, for `kontiki status` and `kontiki kubeconfig`.
async fn publish(store: &Store, address: Option<IpAddr>) {
    let key = row(store.status().member_id);
    loop {
        if store.read_index().await.is_ok() {
            if store.view().get(key.as_bytes()).and_then(|row| decode(&row.value)) == address {
                return;
            }
            let value = address.and_then(encode);
            let change = value.map_or_else(|| records::delete(records::one(&key)), |it| records::put(&key, it));
            if records::write(store, vec![change]).await.is_ok() {
                return;
            }
        }
        sleep(PUBLISH_RETRY).await;
    }
}

struct Holder {
    address: IpAddr,
    virtual_address: VirtualAddress,
    /// A lasting error is logged once.
    last_error: Option<String>,
}

impl Holder {
    /// Returns when the store has stopped.
    async fn follow(&mut self, store: &Store) {
        let (mut leadership, mut quorum) = (store.leadership(), store.quorum());
        let mut last_term = None;
        loop {
            // At first, this removes what a crashed process has left.
            self.release().await;
            let leads = leadership.wait_for(|now| now.acting).await.is_ok();
            if !leads || quorum.wait_for(|has| *has).await.is_err() {
                return;
            }
            let term = leadership.borrow().term;
            let is_elected = last_term.replace(term) != Some(term);
            let lost_leadership = async { leadership.wait_for(|now| !now.acting || now.term != term).await.is_ok() };
            let lost_quorum = async { quorum.wait_for(|has| !*has).await.is_ok() };
            let goes_on = tokio::select! {
                biased;
                goes_on = lost_leadership => goes_on,
                goes_on = lost_quorum => goes_on,
                () = self.hold(store, is_elected) => true,
            };
            if !goes_on {
                return;
            }
            tracing::info!(address = %self.address, "releasing the virtual address");
        }
    }

    /// Keeps the address until it is cancelled. `is_elected`: a quorum has just confirmed this leader.
    async fn hold(&mut self, store: &Store, mut is_elected: bool) {
        let (since, mut announced) = (Instant::now(), None::<Instant>);
        loop {
            // A leader that was paused does not know yet that it was replaced, and must not draw the traffic back.
            let is_confirmed = std::mem::take(&mut is_elected)
                || matches!(timeout(CONFIRM_TIMEOUT, store.read_index()).await, Ok(Ok(_)));
            let is_new = since.elapsed() < TAKEOVER;
            if is_confirmed && store.leadership().borrow().acting {
                let announces = is_new || announced.is_none_or(|at| at.elapsed() >= ANNOUNCE_EVERY);
                let result = self.renew(store, announces).await;
                if result.is_ok() && announces && announced.replace(Instant::now()).is_none() {
                    let interface = self.virtual_address.link().name();
                    tracing::info!(address = %self.address, interface, "holding the virtual address");
                }
                if result.is_err() {
                    announced = None;
                }
                self.report(result);
            }
            sleep(if is_new { TAKEOVER_EVERY } else { RENEW_EVERY }).await;
        }
    }

    async fn renew(&mut self, store: &Store, announces: bool) -> Result<()> {
        if !announces {
            return Ok(self.virtual_address.renew().await?);
        }
        let has_it = |url: &String| host(url).parse::<IpAddr>() == Ok(self.address);
        if let Some(owner) = store.members().iter().find(|member| member.peer_urls.iter().any(has_it)) {
            anyhow::bail!("it is the address of the master {:?}: choose one that no machine uses", owner.name);
        }
        Ok(self.virtual_address.claim().await?)
    }

    async fn release(&self) {
        // If this fails, the address expires.
        if let Err(error) = self.virtual_address.release().await {
            tracing::warn!(address = %self.address, %error, "cannot remove the virtual address");
        }
    }

    fn report(&mut self, result: Result<()>) {
        let error = result.err().map(|error| format!("{error:#}"));
        if error.is_some() && error != self.last_error {
            tracing::error!(address = %self.address, error, "cannot hold the virtual address");
        }
        self.last_error = error;
    }
}
