//! `kontiki server`: runs a master, with store, API server, controllers and scheduler.
//!
//! The first start creates a cluster (`--init`) or joins one (`--join`). Later starts need only the directory:
//!
//! ```text
//! <dir>/master.json   who this master is (written last: a directory with it is complete)
//! <dir>/pki/          the CAs, and this master's own certificates
//! <dir>/master.key    wraps the keys that encrypt Secrets; never in the store
//! <dir>/tokens/       on the first master: a token for masters and one for nodes
//! <dir>/backups/      encrypted backups
//! <dir>/manifests/    objects to keep applied
//! <dir>/settings/     the last settings that it had from its cluster
//! <dir>/crashes       how its last runs ended
//! <dir>/release       the release that last started here
//! <dir>/data/         the store's
//! ```

use std::{convert::Infallible, net::IpAddr, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use apimachinery::env::Env;
use apiserver::{ApiServer, DirectDialer, NodeDialer};
use futures_util::{FutureExt as _, future::BoxFuture};
use kontiki_access::leaving;
use kontiki_api::revocation::Certificate;
use kontiki_host::{clock_offset, files, machine, runtime::block_on, shutdown};
use kontiki_pki::{
    Pair, Validity,
    identity::Master,
    keys::Keys,
    master_key,
    tls::{self, ClientVerifier},
};
use kontiki_upgrade::launcher::Restart;
use store::Store;
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    address, admin_routes,
    alerts::Alerts,
    announcement,
    api_only::ApiOnly,
    api_vip,
    args::ServerArgs,
    backups,
    certificates::{self, store_tls},
    checks::check_flags,
    cluster_status,
    components::{Assembly, resolvers, threads::run_apart},
    crashes::Crashes,
    creation::{self, check_unchanged},
    credentials::CredentialManager,
    damaged_files, data_keys, diverged,
    first_tokens::first_tokens,
    image_sharing,
    join::{self, JoinService},
    manifests, member_routes, recovery,
    rejoin::{self, Loss},
    role_events, signer,
    snapshot_schedule::{self, Schedule},
    systemd,
    tunnels::{self, Tunnels},
    upgrade::{self, Upgrades, old_peers},
    volume_backups, zone,
};

mod settings;
mod tie_breaker;

/// How one run of a master ended.
enum End {
    /// It was told to.
    Stopped,
    /// Its place in the cluster is gone, or its data is.
    Lost(Loss),
}

/// Runs until told to end; hands leadership over first. A master that lost its place or its data comes back as a new member
/// where it may.
pub fn run(args: ServerArgs) -> Result<()> {
    block_on(async {
        let restart = Restart::new(&args.dir, systemd::after_pods(shutdown::on_signal()));
        restart.finish(serve_and_rejoin(args, &restart).await)
    })
}

async fn serve_and_rejoin(args: ServerArgs, restart: &Restart) -> Result<()> {
    machine::use_all_descriptors();
    // The flags of an existing master are checked together with the settings that it inherits.
    if !args.dir.join("master.json").exists() {
        check_flags(&args)?;
    }
    let _moved = clock_offset::follow(args.clock_ahead.clone());
    let stop = restart.stop();
    if !args.dir.exists() && !args.init && args.join.is_none() {
        return Err(no_master(&args.dir));
    }
    files::private_folder(&args.dir)?;
    let _lock = files::lock_with_timeout(&args.dir).await?;
    if leaving::is_done(&args.dir) {
        // Its flags may still have --init, or a valid token.
        return Err(has_left(&args.dir));
    }
    recovery::finish(&args.dir)?;
    rejoin::finish(&args.dir)?;
    old_peers::check_masters(&args.dir).await?;
    let schedule = args.snapshots.schedule(&args.dir)?;
    // Whoever waits to be admitted can be told to end, too.
    let Some(found) = stop.run_until_cancelled(own_master(&args)).await else { return Ok(()) };
    let mut master = found?;
    let args = settings::resolve(args, restart.settings())?;
    address::check_external(&args, master.address)?;
    address::remember(&args.dir, master.address);
    address::remember_external(&args);
    let (crashes, _running) = Crashes::begin(&args.dir);
    let was_to_leave = leaving::is_requested(&args.dir);
    loop {
        master.extra_names = args.extra_names();
        let end = if master.tie_breaker {
            tie_breaker::serve(&args, &master, restart, &crashes).await?
        } else {
            serve(&args, &master, schedule.clone(), restart, &crashes).await?
        };
        match end {
            End::Stopped => return Ok(()),
            End::Lost(loss) if leaving::is_requested(&args.dir) => return end_for_good(&args.dir, loss, was_to_leave),
            End::Lost(loss) => match stop.run_until_cancelled(rejoin::rejoin(&args, &master, loss)).await {
                Some(rejoined) => master = rejoined?,
                None => return Ok(()),
            },
        }
    }
}

/// The end of a master that was told to leave: whatever it lost, it does not come back by itself.
fn end_for_good(dir: &Path, loss: Loss, was_to_leave: bool) -> Result<()> {
    match loss {
        Loss::Removed if !was_to_leave => {
            tracing::info!("this master has left its cluster");
            Ok(())
        }
        // Whether it has left nobody can say now, and damaged data may still be the best there is.
        Loss::Damaged(error) => Err(error.context(format!(
            "the store did not start, and this master was told to leave its cluster: if it is to stay, remove {}/left",
            dir.display()
        ))),
        Loss::Removed | Loss::Succeeded(_) | Loss::Differs => Err(has_left(dir)),
    }
}

fn has_left(dir: &Path) -> anyhow::Error {
    anyhow::anyhow!(
        "the master in {dir} has left its cluster. To join again, run `kontiki install server --join URL --token TOKEN`, or \
         remove {dir}/left and start it with those flags",
        dir = dir.display()
    )
}

fn no_master(dir: &Path) -> anyhow::Error {
    anyhow::anyhow!(
        "{} holds no master: create a cluster with --init, or join one with --join https://<master>:6443 --token <token>",
        dir.display()
    )
}

/// The master that the directory holds, or that this one becomes now.
pub async fn own_master(args: &ServerArgs) -> Result<Master> {
    match (Master::load(&args.dir)?, args.init, &args.join) {
        (Some(master), init, _) => {
            match check_unchanged(args, &master) {
                Err(error) if init => return Err(error),
                Err(error) => tracing::warn!("{error}"),
                Ok(()) => {}
            }
            let address = address::current_address(args, &master)?;
            creation::at_address(args, creation::with_second_ranges(args, master).await?, address)
        }
        (None, true, _) => creation::create(args).await,
        (None, false, Some(url)) => creation::join(args, url).await,
        (None, false, None) => Err(no_master(&args.dir)),
    }
}

/// Makes the stopped master of the directory a new member of the cluster at `--join`, and sets its data aside.
pub async fn rejoin_with_token(args: &ServerArgs) -> Result<()> {
    let _lock = files::lock_with_timeout(&args.dir).await?;
    recovery::finish(&args.dir)?;
    rejoin::with_token(args, &own_master(args).await?).await
}

/// One run, from the store's start to its end.
async fn serve(
    args: &ServerArgs,
    master: &Master,
    schedule: Option<Schedule>,
    restart: &Restart,
    crashes: &Arc<Crashes>,
) -> Result<End> {
    let (dir, stop) = (&args.dir, restart.stop());
    let pki = dir.join("pki");
    let keys = Arc::new(Keys::open(&pki)?);
    let valid = renew_certificates(master, &keys, &pki);
    let listener = listen(master).await?;
    let store = match start_store(args, master, store_tls(&keys, &pki)?).await? {
        Ok(store) => store,
        Err(loss) => return Ok(End::Lost(loss)),
    };
    let mut tasks = JoinSet::new();
    // The parts are cancelled only after leadership is handed over.
    let parts = CancellationToken::new();
    tasks.spawn(until_stopped(zone::run(store.clone(), master.name.clone(), args.zone.clone()).boxed(), parts.clone()));
    let (master_key, bundle) = (master_key::read(dir)?, keys.cluster_bundle());
    let dialer = DirectDialer::new(tls::kubelet_client(&bundle, &pki, &store)?);
    let tunnels = Tunnels::new(dialer.clone());
    let nodes: Arc<dyn NodeDialer> = tunnels.clone();
    let assembly = Assembly { store: &store, master, args, env: Env::real(), resolvers: resolvers() };
    let api = assembly.api_server(&keys, master_key, nodes.clone())?;
    args.limit_memory(&api);
    api.set_keys_pending(true);
    let verifier = client_verifier(&bundle, store.clone())?;
    let signer = &keys.for_masters().cluster.cert;
    let (serving, certificate) = tls::server_config(verifier.clone(), signer, &Pair::load(&pki, "apiserver")?)?;
    let join_service = Arc::new(JoinService {
        store: store.clone(),
        api_address: (master.address, master.ports.api).into(),
        api: api.clone(),
        keys: watch::Sender::new(keys),
        settings: master.settings.clone(),
        master_key,
        shared: settings::shared(&store, master, master_key, args, restart.settings()),
    });
    let upgrades = Arc::new(Upgrades { dir: dir.clone(), master: master.clone(), service: join_service.clone() });
    let backups = Arc::new(backups::Local::new(&store, master, master_key, args));
    let alerts = Alerts::new(&upgrades, args)?;
    let router = tunnels::routes::with_the_api(&tunnels, &join_service);
    let router =
        router.merge(api.audited(own_routes(&upgrades, &backups, &nodes, args)?.merge(alerts.clone().routes())));
    let chores = chores(&upgrades, backups, nodes);
    tasks.spawn(tunnels.close_after(apiserver::serve_tcp(listener, serving, router, parts.clone())).boxed());
    spawn_writers(&mut tasks, &assembly, &join_service, crashes, &parts)?;
    let service = join_service.clone();
    let credentials =
        CredentialManager { dir: dir.clone(), master: master.clone(), service, certificate, verifier, dialer };
    tasks.spawn(signer::run(join_service.clone(), args.cluster_signing_duration, parts.clone()).boxed());
    tasks.spawn(report_readiness(api.clone(), args, &stop, &parts));
    tasks.spawn(cluster_status::run(alerts, parts.clone()).boxed());
    tasks.spawn(crate::migration::run(upgrades.clone(), parts.clone()).boxed());
    tasks.spawn(upgrades.run(restart.clone(), args.follower.clone(), parts.clone()).boxed());
    tasks.spawn(api_vip::run(store.clone(), args.api_vip, master.address, parts.clone()).boxed());
    tasks.spawn(role_events::run(store.role_changes(), api.clone(), master.name.clone(), parts.clone()).boxed());
    tasks.spawn(until_stopped(credentials.run(valid).boxed(), parts.clone()));
    tasks.extend(chores.map(|chore| until_stopped(chore, parts.clone())));
    tasks.extend(schedule.map(|schedule| snapshot_schedule::run(join_service.clone(), schedule, parts.clone())));
    tracing::info!(name = master.name, url = master.url(master.ports.api), "serving");
    let ended = tokio::select! {
        never = initialize(dir, &api, &join_service), if master.first => match never {},
        ended = until_end(&stop, &store, &mut tasks) => ended,
    };
    crashes.note_end(&ended);
    step_aside(&store, &api, args.shutdown_delay_duration).await;
    finish(tasks, &parts).await;
    api.flush_audit_log().await;
    stop_store(dir, &store, ended).await
}

/// The background work that needs no clean-up.
fn chores(
    Upgrades { dir, master, service }: &Upgrades,
    backups: Arc<backups::Local>,
    nodes: Arc<dyn NodeDialer>,
) -> [BoxFuture<'static, Result<()>>; 8] {
    let JoinService { store, api, master_key, .. } = &**service;
    [
        announcement::run(service.clone(), nodes).boxed(),
        data_keys::check(store.clone(), dir.clone(), *master_key).boxed(),
        rejoin::remember_peers(dir.clone(), master.clone(), store.clone()).boxed(),
        join::tie_breaker::renew(service.clone()).boxed(),
        diverged::report(dir.clone(), master.name.clone(), api.clone()).boxed(),
        damaged_files::report(store.clone(), master.name.clone(), api.clone()).boxed(),
        backups::run(backups, api.clone()).boxed(),
        crate::failure_metrics::run(api.clone(), store.clone()).boxed(),
    ]
}

/// Waits until the master is asked to stop, or its store or one of its tasks ends.
async fn until_end(stop: &CancellationToken, store: &Store, tasks: &mut JoinSet<Result<()>>) -> Result<()> {
    tokio::select! {
        () = stop.cancelled() => Ok(()),
        () = store.stopped() => Err(anyhow::anyhow!("the store has stopped: its log says why")),
        Some(ended) = tasks.join_next() => ended.map_err(anyhow::Error::from).flatten(),
    }
}

/// Reports to systemd what `/readyz` says.
fn report_readiness(
    api: ApiServer,
    args: &ServerArgs,
    stop: &CancellationToken,
    parts: &CancellationToken,
) -> BoxFuture<'static, Result<()>> {
    systemd::report_master(move || api.is_ready(), args.shutdown_delay_duration, stop.clone(), parts.clone()).boxed()
}

/// Runs a chore that needs no clean-up, and drops it at `stop`: without a leader a step can take seconds.
///
/// A task that ends stops the master, so a chore that is done waits for `stop`. One that fails does not.
async fn until_stopped(chore: BoxFuture<'static, Result<()>>, stop: CancellationToken) -> Result<()> {
    stop.run_until_cancelled(chore).await.transpose()?;
    stop.cancelled().await;
    Ok(())
}

/// A master starts even if its certificates cannot be renewed.
fn renew_certificates(master: &Master, keys: &Keys, pki: &Path) -> Validity {
    certificates::renew(master, keys, pki).unwrap_or_else(|error| {
        tracing::warn!(error = format!("{error:#}"), "this master's certificates cannot be renewed");
        Validity::NEVER
    })
}

/// A restored copy looks dead to the nodes of its original. A refusal with a reason would tell them that they are deleted.
fn client_verifier(bundle: &str, store: Store) -> Result<Arc<ClientVerifier>> {
    let is_shut_out = move |leaf: &Certificate| crate::origin::is_node_of_original(&store.view(), leaf);
    ClientVerifier::shutting_out(bundle, Some(Box::new(is_shut_out)))
}

/// Stops the store. If its member has left the cluster, that is how the run has ended.
async fn stop_store(dir: &Path, store: &Store, ended: Result<()>) -> Result<End> {
    store.shutdown().await;
    diverged::record(dir, store)?;
    match store.removal_reason() {
        Some(reason) => Ok(End::Lost(reason.into())),
        None => ended.map(|()| End::Stopped),
    }
}

/// Starts what a master that keeps crashing holds back: controllers, scheduler, and the manifests, which would bring a deleted
/// object back.
fn spawn_writers(
    tasks: &mut JoinSet<Result<()>>,
    assembly: &Assembly<'_>,
    service: &JoinService,
    crashes: &Arc<Crashes>,
    stop: &CancellationToken,
) -> Result<()> {
    let Assembly { store, master, args, .. } = *assembly;
    let components = assembly.components(&service.api)?.run(service.keys.subscribe(), stop.clone());
    let manifests = manifests::Manifests::new(&args.dir, &master.name, service).run(stop.clone());

    let api_only = ApiOnly::new(&service.api, store, &master.name, stop);
    tasks.spawn(api_only.hold_back(run_apart(components)).boxed());
    tasks.spawn(api_only.hold_back(manifests).boxed());
    tasks.spawn(api_only.run(crashes.clone()).boxed());
    Ok(())
}

/// What a master serves beside the API.
fn own_routes(
    upgrades: &Arc<Upgrades>,
    backups: &Arc<backups::Local>,
    nodes: &Arc<dyn NodeDialer>,
    args: &ServerArgs,
) -> Result<axum::Router> {
    let Upgrades { dir, master, service } = &**upgrades;
    Ok(admin_routes::routes(dir.clone(), master.clone(), service.clone(), backups.clone())
        .merge(admin_routes::settings(service.clone(), args))
        .merge(member_routes::routes(service.clone()))
        .merge(upgrade::routes::routes(upgrades.clone()))
        .merge(crate::support::routes(service.clone(), dir.clone(), master.name.clone()))
        .merge(image_sharing::routes(service.clone(), nodes.clone()))
        .merge(volume_backups::routes(service, &args.backup)?)
        .merge(join::routes(service.clone())))
}

/// Stops the components, and waits for them.
async fn finish(mut tasks: JoinSet<Result<()>>, parts: &CancellationToken) {
    parts.cancel();

    while let Some(task) = tasks.join_next().await {
        if let Ok(Err(error)) = task {
            tracing::warn!(error = format!("{error:#}"), "a component of the master did not shut down cleanly");
        }
    }
}

/// The store, or what is lost of it.
async fn start_store(args: &ServerArgs, master: &Master, tls: store::Tls) -> Result<Result<Store, Loss>> {
    let dir = &args.dir;
    if let Some(loss) = rejoin::known_loss(dir, master)? {
        return Ok(Err(loss));
    }
    let store = match Store::start(store_config(args, master, tls)).await {
        Ok(store) => store,
        Err(error) if error.is_damage() => return Ok(Err(Loss::Damaged(error.into()))),
        Err(error) => return Err(error).context("the store did not start"),
    };
    store.look_for(args.peers.iter().map(|(name, address)| (name.clone(), format!("https://{address}"))).collect());
    if let Err(error) = rejoin::remember_start(dir, master) {
        // On a full disk, say: deleting must be possible then. The next start notes it.
        tracing::warn!(error = format!("{error:#}"), "cannot record that this master has data");
    }
    old_peers::finish_first_start(dir, &store.view());
    Ok(Ok(store))
}

/// Sends away everybody who can go elsewhere, while everything is still served.
async fn step_aside(store: &Store, api: &ApiServer, delay: Duration) {
    // Whoever takes over acts at once, while connections here end in their own time.
    store.resign().await;
    api.announce_shutdown();
    tokio::select! {
        () = sleep(delay) => {}
        () = store.stopped() => {}
    }
    // A watch would otherwise be waited for, and none ends by itself.
    api.begin_shutdown();
}

async fn listen(master: &Master) -> Result<TcpListener> {
    let port = master.ports.api;
    let listener = TcpListener::bind((listen_address(master.address), port)).await;
    listener.with_context(|| format!("port {port} is taken: choose another with --api-port"))
}

/// All addresses of the family that others reach this master at.
fn listen_address(advertised: IpAddr) -> IpAddr {
    match advertised {
        IpAddr::V4(_) => IpAddr::from([0; 4]),
        IpAddr::V6(_) => IpAddr::from([0_u16; 8]),
    }
}

fn store_config(args: &ServerArgs, master: &Master, tls: store::Tls) -> store::Config {
    let data = args.dir.join("data");
    let start = match (data.exists(), master.first) {
        (true, _) => store::Start::Restart,
        (false, true) => store::Start::Init,
        (false, false) => store::Start::Join,
    };
    let listen = listen_address(master.address);
    store::Config {
        dir: data,
        cluster_id: master.settings.cluster_id,
        member_id: master.member_id,
        name: master.name.clone(),
        peer_listen: (listen, master.ports.peer).into(),
        client_listen: (listen, master.ports.client).into(),
        peer_url: master.url(master.ports.peer),
        client_url: master.url(master.ports.client),
        tls,
        start,
        introduced: master.introduced.clone(),
        timing: store::Timing::default(),
        limits: args.prepare_store(),
    }
}

/// What only the first master writes. It keeps trying, since the others may need its vote before a write can succeed.
async fn initialize(dir: &Path, api: &ApiServer, service: &JoinService) -> Infallible {
    while !dir.join("tokens/node").exists() {
        let attempt = async {
            // A later master might have a wrong master.key, and shut all others out if it was the one to make this.
            api.make_data_key().await.context("cannot create the encryption key for Secrets")?;
            first_tokens(dir, service).await
        };
        if let Err(error) = attempt.await {
            tracing::warn!(error = format!("{error:#}"), "the join tokens are not written yet");
            sleep(Duration::from_secs(1)).await;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[tokio::test]
    async fn init_can_be_repeated_but_not_with_other_settings() {
        let dir = tempfile::tempdir().unwrap();
        let start = async |key: &str, value: &str| {
            let own = dir.path().to_str().unwrap();
            let flag = format!("--{key}={value}");
            let line = ["server", "--dir", own, "--init", "--name=m1", "--advertise-address=10.0.0.1", flag.as_str()];
            let command = ServerArgs::augment_args(Command::new("server")).mut_args(|flag| flag.env(None::<&str>));
            let args = ServerArgs::from_arg_matches(&command.try_get_matches_from(line).unwrap()).unwrap();
            own_master(&args).await.map(|master| master.member_id).map_err(|error| format!("{error:#}"))
        };
        for (key, value) in [
            ("cluster-cidr", "pods"),
            ("cluster-cidr", "10.0.0.0/8"),
            ("cluster-cidr", "10.1.0.0/28"),
            ("cluster-domain", "Not A Domain"),
        ] {
            assert!(start(key, value).await.unwrap_err().contains(key), "{value}");
        }
        let first = start("cluster-domain", "example.test").await.unwrap();
        assert_eq!(start("cluster-domain", "example.test").await, Ok(first));
        assert!(start("cluster-domain", "other.test").await.unwrap_err().contains("example.test, which cannot change"));
    }
}
