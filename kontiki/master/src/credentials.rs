//! Keeps a running master's keys and certificates current: it follows rotations, renews what is due, replaces what is revoked, and
//! reports how far it is. Connections go on throughout.

use std::{collections::BTreeSet, fs, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use apimachinery::clock;
use apiserver::{DirectDialer, FRONT_PROXY_CLIENT};
use client::tls::ServerCertificate;
use jiff::Timestamp;
use kontiki_api::revocation::Certificate;
use kontiki_pki::{
    Authority, Leaf, Pair, Validity,
    identity::Master,
    keys::{self, Keys},
    records::{self, MasterStatus},
    tls::{self, ClientVerifier},
};
use store::{Proposal, Store, WatchRange};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use self::client_filter::ClientFilter;
use crate::{
    certificates::{self, store_tls},
    first_tokens::first_tokens,
    join::{JoinService, serving_names},
    last_error::LastError,
};

pub(crate) mod client_filter;
mod lifetimes;

/// How often everything is checked when nothing changes in the store.
const INTERVAL: Duration = Duration::from_secs(1);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(20);
/// When to repeat a renewal that failed: there are months left.
const RETRY_RENEWAL: Duration = Duration::from_secs(3600);
/// The master's own client certificates.
const CLIENTS: [&str; 3] = ["admin", "kubelet-client", "etcd-client"];
/// How many users with an old certificate a master names.
const OLD_CLIENTS_MAX: usize = 32;

/// Everything in a master that uses keys.
pub(crate) struct CredentialManager {
    pub(crate) dir: PathBuf,
    pub(crate) master: Master,
    pub(crate) service: Arc<JoinService>,
    pub(crate) certificate: Arc<ServerCertificate>,
    pub(crate) verifier: Arc<ClientVerifier>,
    pub(crate) dialer: DirectDialer,
}

/// What a [`CredentialManager`] has done so far.
struct Progress {
    /// When all certificates are valid.
    valid: Validity,
    /// When a renewal last left them due. This is the time of day, so that setting the clock ends the pause.
    failed_at: Option<Timestamp>,
    /// The revision of the last [`keys::ROW`] that was read.
    row_revision: i64,
    /// The epoch of the keys in use; `None` when the files are ahead of them.
    epoch: Option<u64>,
    /// In the order of [`CLIENTS`].
    clients: Vec<Certificate>,
    filter: ClientFilter,
}

impl CredentialManager {
    pub(crate) async fn run(self, valid: Validity) -> Result<()> {
        let (status, to_report) = watch::channel(None);
        // Apart, because a write takes seconds to fail without a quorum.
        tokio::join!(self.follow(valid, &status), self.report(to_report));
        Ok(())
    }

    fn store(&self) -> &Store {
        &self.service.store
    }

    fn pki(&self) -> PathBuf {
        self.dir.join("pki")
    }

    async fn follow(&self, valid: Validity, status: &watch::Sender<Option<MasterStatus>>) {
        let (key, range_end) = (records::CREDENTIALS.into(), records::prefix_end(records::CREDENTIALS));
        let range = WatchRange { key, range_end, ..WatchRange::default() };
        let mut changes = self.store().watch(range.clone());
        let mut progress = Progress {
            valid,
            failed_at: None,
            row_revision: 0,
            epoch: None,
            clients: Vec::new(),
            filter: ClientFilter::default(),
        };
        let mut last_error = LastError::default();
        let mut has_caught_up = false;
        let exported = lifetimes::register(&self.service, valid);
        loop {
            // Revocations count even where the keys cannot be written.
            let filtered = self.filter_etcd_clients(&mut progress);
            let updated = self.update(&mut progress).await.and(filtered);
            last_error.log(updated, "this master's keys and certificates are not up to date");
            exported.send_replace(progress.valid);
            if let Some(epoch) = progress.epoch {
                let now = Some(self.status(epoch, &progress.clients));
                status.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);
            }
            // One more round after the replica has caught up, and the master is ready. Even after an error: on a full disk it
            // must still serve deletions.
            if !has_caught_up {
                has_caught_up = self.store().read_index().await.is_ok();
                if has_caught_up {
                    serving_names::warn_if_given_away(
                        &self.master,
                        &self.store().view(),
                        &self.service.keys().cluster_bundle(),
                    );
                } else {
                    sleep(CATCH_UP_PAUSE).await;
                }
                continue;
            }
            self.service.api.set_keys_pending(false);
            if let Ok(Err(_)) = timeout(INTERVAL, changes.next()).await {
                sleep(INTERVAL).await;
                changes = self.store().watch(range.clone());
            }
        }
    }

    async fn update(&self, progress: &mut Progress) -> Result<()> {
        let has_new_ca = self.adopt(progress)?;
        let now = clock::now();
        let may_retry = progress.failed_at.is_none_or(|at| now.duration_since(at).unsigned_abs() >= RETRY_RENEWAL);
        if (progress.valid.is_due(now) && may_retry) || progress.epoch.is_none() {
            let keys = self.service.keys();
            progress.failed_at = Some(now);
            progress.valid = certificates::renew(&self.master, &keys, &self.pki())?;
            if !progress.valid.is_due(clock::now()) {
                progress.failed_at = None;
            }
            self.install(&keys, progress)?;
        }
        self.replace_revoked(progress).await?;
        self.filter_etcd_clients(progress)?;
        if has_new_ca && self.master.first {
            first_tokens(&self.dir, &self.service).await?;
        }
        Ok(())
    }

    /// Copies a newer step of a rotation from the store to the disk. True if it retires the CAs.
    fn adopt(&self, progress: &mut Progress) -> Result<bool> {
        let row = self.store().view().get(keys::ROW.as_bytes());
        let Some(row) = row.filter(|row| row.mod_revision != progress.row_revision) else { return Ok(false) };
        let (present, mut has_new_ca) = (self.service.keys(), false);
        if let Some(newer) = present.newer(&row.value, &self.service.master_key)? {
            has_new_ca = newer.authorities.cluster.key != present.authorities.cluster.key;
            let tokens = self.dir.join("tokens");
            if has_new_ca && tokens.exists() {
                fs::remove_dir_all(&tokens).context("the tokens of the old CA cannot be removed")?;
            }
            newer.save(&self.pki())?;
            tracing::info!(epoch = newer.rotation.epoch, "following a key rotation");
            self.service.keys.send_replace(Arc::new(newer));
            progress.epoch = None;
        }
        progress.row_revision = row.mod_revision;
        Ok(has_new_ca)
    }

    /// Uses the files from the next handshake on.
    fn install(&self, keys: &Keys, progress: &mut Progress) -> Result<()> {
        progress.epoch = None;
        let (pki, bundle, api) = (self.pki(), keys.cluster_bundle(), &self.service.api);
        self.store().replace_certificate(&store_tls(keys, &pki)?)?;
        let serving = Pair::load(&pki, "apiserver")?;
        let chain = tls::chain(&keys.for_masters().cluster.cert, &serving);
        self.certificate.replace(chain.as_bytes(), serving.key.as_bytes())?;
        self.verifier.trust(&bundle)?;
        api.set_client_authorities(&bundle);
        // Reissued whenever the other certificates are loaded, and valid whenever they are, so it needs no file.
        let former = Some(progress.valid);
        let leaf = Leaf { common_name: FRONT_PROXY_CLIENT.to_owned(), client: true, former, ..Leaf::default() };
        let front_proxy = Authority::from_pair(keys.for_masters().front_proxy.clone())?.issue(&leaf)?;
        api.set_front_proxy(&keys.front_proxy_bundle(), &front_proxy.cert, &front_proxy.key)?;
        api.set_token_keys(&keys.token_keys()?)?;
        self.dialer.set_tls(tls::kubelet_client(&bundle, &pki, self.store())?);
        let read = |stem: &&str| kontiki_pki::certificate(&Pair::load(&pki, stem)?.cert);
        progress.clients = CLIENTS.iter().map(read).collect::<Result<_>>()?;
        progress.epoch = Some(keys.rotation.epoch);
        Ok(())
    }

    /// A member has the CAs' keys, so it issues itself a certificate with a new key in place of a revoked one.
    async fn replace_revoked(&self, progress: &mut Progress) -> Result<()> {
        for (stem, present) in CLIENTS.into_iter().zip(progress.clients.clone()) {
            let view = self.store().view();
            // The etcd port knows no users, only keys.
            let by_name = view.get(present.rows()[1].as_bytes()).filter(|_| stem != "etcd-client");
            let by_key = view.get(present.rows()[0].as_bytes());
            if by_key.is_none() && (by_name.is_none() || records::refusal(&present, &view).is_none()) {
                continue;
            }
            let keys = self.service.keys();
            let pair = certificates::issue(&self.master, &keys, stem)?;
            if let Some(row) = by_name {
                let exempt = records::exempt(&kontiki_pki::certificate(&pair.cert)?, &row)?;
                if !self.store().txn(exempt, Proposal::default()).await?.succeeded {
                    // Another master was first. Its change wakes this one again.
                    continue;
                }
            }
            pair.save(&self.pki(), stem)?;
            tracing::info!(certificate = stem, "replaced a revoked certificate");
            self.install(&keys, progress)?;
            progress.valid = progress.valid.and(pair.validity(&(keys.cluster_bundle() + &keys.store_bundle()))?);
        }
        Ok(())
    }

    fn filter_etcd_clients(&self, progress: &mut Progress) -> Result<()> {
        progress.filter.update(self.store(), &self.service.keys().store_bundle())
    }

    fn status(&self, epoch: u64, clients: &[Certificate]) -> MasterStatus {
        let mut old_clients = BTreeSet::new();
        if let Some(rotation) = &self.service.keys().rotation.authorities {
            let next = Certificate::all_in(&rotation.next.cluster.cert);
            let connected = self.service.api.connected_certificates().into_iter();
            old_clients.extend(connected.filter(|it| it.node().is_none() && !it.is_issued_by(&next)).map(|it| it.name));
        }
        MasterStatus {
            name: self.master.name.clone(),
            extra_names: self.master.extra_names.clone(),
            epoch,
            client_keys: clients.iter().map(|it| (it.key.clone(), it.name.clone())).collect(),
            old_clients: old_clients.into_iter().take(OLD_CLIENTS_MAX).collect(),
            ..MasterStatus::default()
        }
    }

    /// Keeps this master's row equal to its status.
    async fn report(&self, mut status: watch::Receiver<Option<MasterStatus>>) {
        loop {
            let current = status.borrow_and_update().clone();
            if let Some(current) = current {
                publish_status(self.store(), self.master.member_id, &current).await;
            }
            if let Ok(Err(_)) = timeout(INTERVAL, status.changed()).await {
                return;
            }
        }
    }
}

/// Writes a master's row if it differs. The caller repeats this, since it fails without a quorum.
pub(crate) async fn publish_status(store: &Store, member_id: u64, status: &MasterStatus) {
    let key = MasterStatus::row(member_id);
    let Ok(value) = serde_json::to_vec(status) else { return };
    if store.view().get(key.as_bytes()).is_none_or(|row| row.value != value)
        && let Err(error) = records::write(store, vec![records::put(&key, value)]).await
    {
        tracing::debug!(%error, "this master's key status is not stored yet");
    }
}
