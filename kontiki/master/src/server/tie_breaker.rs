//! `kontiki server --tie-breaker`: runs a member of the store, and nothing that serves a client (docs/decisions/0178).

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use apimachinery::clock;
use futures_util::FutureExt as _;
use kontiki_access::api_access::ApiAccess;
use kontiki_pki::{
    identity::Master,
    records::{self, MASTERS, MasterStatus},
    tie_breaker::Grant,
};
use kontiki_upgrade::{
    follower::{self, FollowerArgs, Link},
    launcher::Restart,
    protocol::{Order, Report, Service},
    rollout,
};
use store::{Store, Symptom};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{End, finish, start_store, stop_store, until_end, until_stopped};
use crate::{
    args::ServerArgs,
    certificates::granted_tls,
    crashes::Crashes,
    credentials::{client_filter::ClientFilter, publish_status},
    last_error::LastError,
    rejoin, systemd, upgrade,
};

const POLL: Duration = Duration::from_secs(1);
const JOIN_AGAIN: &str =
    "remove it with `kontiki master remove`, run `kontiki uninstall --purge` here, and join again with --tie-breaker";

/// One run, from the store's start to its end.
pub(super) async fn serve(args: &ServerArgs, master: &Master, restart: &Restart, crashes: &Crashes) -> Result<End> {
    let dir = &args.dir;
    let stop = restart.stop();
    let grant = read_grant(dir).with_context(|| format!("this tie-breaker has lost its certificate: {JOIN_AGAIN}"))?;
    let store = match start_store(args, master, granted_tls(&grant, dir)?).await? {
        Ok(store) => store,
        Err(loss) => return Ok(End::Lost(loss)),
    };
    store.set_zone(args.zone.as_deref().unwrap_or_default());
    store.compare_clocks(clock::system_time);

    let own = TieBreaker { dir: dir.clone(), master: master.clone(), store: store.clone() };
    let chores = [
        own.clone().follow_grants(grant).boxed(),
        own.clone().follow_upgrades(restart.clone(), args.follower.clone()).boxed(),
        rejoin::remember_peers(dir.clone(), master.clone(), store.clone()).boxed(),
    ];
    let parts = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.extend(chores.map(|chore| until_stopped(chore, parts.clone())));
    tasks.spawn(systemd::report_master(move || own.is_ready(), Duration::ZERO, stop.clone(), parts.clone()).boxed());
    tracing::info!(name = master.name, url = master.url(master.ports.peer), "running as a tie-breaker");

    let ended = until_end(&stop, &store, &mut tasks).await;
    crashes.note_end(&ended);
    store.resign().await;
    finish(tasks, &parts).await;
    stop_store(dir, &store, ended).await
}

/// The grant on the disk. An expired one is only logged, since this machine's clock may be wrong.
fn read_grant(dir: &Path) -> Result<Grant> {
    let grant = Grant::load(dir)?;
    let validity = grant.store_identity(dir)?.validity(&grant.store_authorities)?;
    if validity.until < clock::now() {
        tracing::error!(until = %validity.until, "this tie-breaker's certificate has expired: check the clock, or {JOIN_AGAIN}");
    }
    Ok(grant)
}

#[derive(Clone)]
struct TieBreaker {
    dir: PathBuf,
    master: Master,
    store: Store,
}

impl TieBreaker {
    /// Installs each grant that the masters sign, and reports its epoch to `kontiki rotate`.
    async fn follow_grants(self, mut grant: Grant) -> Result<()> {
        let mut filter = ClientFilter::default();
        let mut last_error = LastError::default();
        loop {
            let adopted = self.adopt_newer(&mut grant);
            let filtered = filter.update(&self.store, &grant.store_authorities);
            last_error.log(adopted.and(filtered), "this tie-breaker's certificates are not up to date");

            let status = MasterStatus { name: self.master.name.clone(), epoch: grant.epoch, ..MasterStatus::default() };
            publish_status(&self.store, self.master.member_id, &status).await;
            store::polls::wait(POLL).await;
        }
    }

    fn adopt_newer(&self, grant: &mut Grant) -> Result<()> {
        let stored = Grant::stored(&self.store.view(), self.master.member_id)?;
        let Some((newer, _)) = stored.filter(|(stored, _)| stored.generation > grant.generation) else { return Ok(()) };

        newer.save(&self.dir)?;
        self.store.replace_certificate(&granted_tls(&newer, &self.dir)?)?;
        tracing::info!(epoch = newer.epoch, "installed the certificates that the masters have renewed");
        *grant = newer;
        Ok(())
    }

    async fn follow_upgrades(self, restart: Restart, args: FollowerArgs) -> Result<()> {
        match follower::follow(&self, restart, args).await {}
    }
}

impl Link for TieBreaker {
    const IDLE_PAUSE: Duration = upgrade::IDLE_PAUSE;
    const SERVES_BINARIES: bool = false;

    async fn exchange(&self, report: Option<&Report>) -> Result<Option<Order>> {
        upgrade::order_for(&self.store, &Service::Master(self.master.name.clone()), report).await
    }

    async fn check_in(&self, report: &rollout::Report) -> Result<rollout::Order> {
        let own = Service::Master(self.master.name.clone());
        upgrade::rollout::order_for(&self.store, self.master.settings.cluster_id, &own, report).await
    }

    fn access(&self) -> Result<ApiAccess> {
        let grant = Grant::load(&self.dir)?;
        Ok(ApiAccess {
            servers: self.master.other_api_urls(&records::rows(&self.store.view(), MASTERS)?)?,
            identity: Some(grant.api_identity(&self.dir)?),
            authority: grant.cluster_authorities,
            token: None,
            plugin: None,
        })
    }

    fn is_ready(&self) -> bool {
        self.store.has_quorum() && self.store.withdrawal() != Some(Symptom::Behind)
    }
}
