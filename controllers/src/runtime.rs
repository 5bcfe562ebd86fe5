//! The controller runtime: queues, workers and all I/O.
//!
//! Caches are kept warm on every master. On the leader, each controller has a work queue and a few workers. A key is
//! processed by one worker at a time, is retried with back-off when its plan fails, and is not reconciled again until
//! its writes are visible in the cache ([`expectations`]). Loops whose writes succeed are slowed by [`churn`] and [`repeats`].
//! On a leader change everything is dropped and restarted in
//! the new term, since all important state is in the cluster.

use std::borrow::Cow;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::env::{Env, InjectedBug};
use client::cache::BOOKMARK_TIMEOUT;
use client::{EventRecorder, Key, Resource, Source};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::steady_clock::SteadyClock;
use crate::framework::caches::Caches;
use crate::framework::{IDENTITY, options::Options};
use crate::registry::ALL;

mod acme;
mod apply_plan;
mod autoscaler;
mod churn;
mod expectations;
mod metrics;
mod migration;
mod repeats;
mod routes;
mod steady_clock;
mod worker;

pub use metrics::register_metrics;

/// Gives a client whose writes are refused unless the given term is the current one.
pub type ClientFactory = Arc<dyn Fn(u64) -> kube::Client + Send + Sync>;

/// The local clock is read this often; a jump means that this process stood still.
const TICK: Duration = Duration::from_millis(500);
const STOOD_STILL: Duration = Duration::from_secs(2);
/// How long a new leader waits for a list of the local replica.
const CATCH_UP: Duration = Duration::from_secs(5);
/// After a worker broke: not in a tight loop.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Everything [`run`] needs.
#[derive(Clone)]
pub struct Config {
    /// Feeds the caches.
    pub source: Arc<dyn Source>,
    /// For discovery, on every master.
    pub reader: kube::Client,
    /// For acting.
    pub client_for: ClientFactory,
    /// The term this member acts under, while it does.
    pub leadership: watch::Receiver<Option<u64>>,
    /// The name of this master, as the source of Events.
    pub host: String,
    /// What an operator has chosen.
    pub options: Options,
    /// The wall clock and the random numbers. A simulation replaces them, and can plant bugs here.
    pub env: Env,
}

/// Everything that lives as long as one term of acting.
struct Acting {
    source: Arc<dyn Source>,
    caches: Caches,
    env: Env,
    clock: SteadyClock,
    client: kube::Client,
    watching_since: Mutex<Instant>,
    /// The source's revision when the term began, if it tells.
    began_at: Option<i64>,
}

impl Acting {
    /// Waits until a cache is filled, and for a limited time until it has the revision at which this leader began.
    async fn await_first_state(&self, resource: &Resource) {
        let cache = self.caches.of(resource);
        cache.synced().await;
        // A first list that ends after the term began may have been read before it.
        if let Some(revision) = self.began_at
            && timeout(CATCH_UP, cache.reach(revision)).await.is_err()
        {
            tracing::warn!(%resource, "the cache did not catch up in time");
        }
    }
}

/// Runs all controllers until `shutdown`.
pub async fn run(config: Config, shutdown: CancellationToken) {
    boxed(config, shutdown).await;
}

/// An `async fn` is compiled in every crate that awaits it; behind this function it is compiled once, here.
#[inline(never)]
fn boxed(config: Config, shutdown: CancellationToken) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(run_until(config, shutdown))
}

async fn run_until(config: Config, shutdown: CancellationToken) {
    let caches = Caches::new().with_options(config.options.clone());
    let mut feeds = JoinSet::new();
    feeds.spawn(caches.clone().run(config.source.clone(), config.reader.clone(), shutdown.clone()).boxed());
    if let Some(quorum) = caches.options().quorum.clone() {
        feeds.spawn(note_first_quorum(caches.clone(), quorum, shutdown.clone()).boxed());
    }
    let mut leadership = config.leadership.clone();
    loop {
        let term = *leadership.borrow_and_update();
        let acting = async {
            match term {
                Some(term) => act(&config, &caches, term).await,
                None => std::future::pending().await,
            }
        };
        // Dropping `acting` drops its workers and their requests: nothing is written under an old term any more.
        tokio::select! {
            () = acting => tokio::time::sleep(RESTART_PAUSE).await,
            changed = leadership.changed() => if changed.is_err() { break },
            () = shutdown.cancelled() => break,
        }
    }
    shutdown.cancelled().await;
    while feeds.join_next().await.is_some() {}
}

async fn note_first_quorum(caches: Caches, mut quorum: watch::Receiver<bool>, shutdown: CancellationToken) {
    if shutdown.run_until_cancelled(quorum.wait_for(|present| *present)).await.is_some_and(|seen| seen.is_ok()) {
        caches.set_first_quorum(Instant::now());
    }
}

/// Acts under `term`. It returns only when a worker has broken or the clock was set, and is then called again.
async fn act(config: &Config, caches: &Caches, term: u64) {
    let mut began_at = None;
    if !config.env.has(InjectedBug::ActByOldCaches) {
        began_at = config.source.request_bookmarks();
        catch_up(caches, began_at).await;
    }
    tracing::info!(term, "controllers started on this leader");
    let client = (config.client_for)(term);
    let watching_since = Mutex::new(Instant::now());
    let env = config.env.clone();
    let clock = SteadyClock::new(env.clone());
    let acting = Acting {
        source: config.source.clone(),
        caches: caches.clone(),
        env,
        clock,
        client: client.clone(),
        watching_since,
        began_at,
    };
    let acting = Arc::new(acting);
    let mut tasks = JoinSet::new();
    tasks.spawn(watch_the_clock(acting.clone(), caches.options().quorum.clone()).boxed());
    let recorder_of = |component, tasks: &mut JoinSet<()>| {
        let (recorder, writer) = EventRecorder::new(component, &config.host);
        let writer = writer.with_env(config.env.clone());
        tasks.spawn(writer.run(client.clone(), CancellationToken::new()).boxed());
        recorder
    };
    let recorder = recorder_of(IDENTITY.component, &mut tasks);
    let migrations = migration::Migrations::new(&acting, &recorder);
    tasks.spawn(client::decode::record_events(recorder).boxed());
    let _leading = metrics::lead();
    let only = caches.options().only;
    if only.is_none() {
        let recorder = recorder_of(autoscaler::COMPONENT, &mut tasks);
        tasks.spawn(autoscaler::run(acting.clone(), recorder).boxed());
        let recorder = recorder_of(acme::COMPONENT, &mut tasks);
        let acme = acme::run(acting.clone(), caches.options().acme.clone(), recorder);
        tasks.spawn(migrations.before(crate::migration::ACME, acme.boxed()));
    }
    let mut queues = Vec::new();
    for controller in ALL.iter().filter(|controller| only.is_none_or(|names| names.contains(&controller.name))) {
        let recorder = recorder_of(controller.component, &mut tasks);
        let queue = worker::queue(controller);
        let runner = worker::Runner::new(controller, acting.clone(), queue.clone(), recorder);
        tasks.spawn(migrations.before(controller.name, runner.run().boxed()));
        queues.push((*controller, queue));
    }
    tasks.spawn(routes::run(caches.clone(), queues).boxed());
    if let Some(Err(error)) = tasks.join_next().await {
        tracing::error!(%error, "a controller failed; restarting all controllers");
    }
}

/// What the last leader did must be visible before anything is decided: else it would be done twice.
async fn catch_up(caches: &Caches, revision: Option<i64>) {
    let waits = caches.all().into_iter().map(|(resource, cache)| async move {
        // A resource that is not served is never listed; a controller that needs it waits by itself.
        // An aggregated server may be down, and no controller creates its objects.
        if !cache.has_synced() || caches.is_aggregated(&resource) {
            return;
        }
        if let Some(revision) = revision
            && timeout(BOOKMARK_TIMEOUT, cache.reach(revision)).await.is_ok()
        {
            return;
        }
        if timeout(CATCH_UP, cache.relist()).await.is_err() {
            tracing::warn!(%resource, "could not be relisted in time");
        }
    });
    futures_util::future::join_all(waits).await;
}

/// A process that stood still or had no quorum has heard no lease being renewed, and must not conclude that nobody tried.
/// Ends when the wall clock was set.
async fn watch_the_clock(acting: Arc<Acting>, mut quorum: Option<watch::Receiver<bool>>) {
    let mut last = Instant::now();
    while !acting.clock.was_set() {
        tokio::time::sleep(TICK).await;
        let now = Instant::now();
        if now.duration_since(last) > STOOD_STILL {
            tracing::warn!(gap = ?now.duration_since(last), "this process was stalled");
            *acting.watching_since.lock() = now;
        }
        let was_cut_off = quorum.as_mut().is_some_and(|quorum| {
            let present = quorum.borrow_and_update();
            present.has_changed() || !*present
        });
        if was_cut_off {
            *acting.watching_since.lock() = now;
        }
        last = now;
    }
    tracing::warn!("this master's clock was set; restarting the controllers");
}

/// The path of an object or of one of its subresources.
fn object_path(resource: &Resource, key: &Key, subresource: &str) -> String {
    let slash: Cow<'_, str> = if subresource.is_empty() { "".into() } else { format!("/{subresource}").into() };
    format!("{}/{}{slash}", resource.path(&key.namespace), apimachinery::percent::encode(&key.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Acting {
        /// With empty caches.
        pub(super) fn with_client(client: kube::Client) -> Self {
            Self {
                source: Arc::new(client::HttpSource::new(client.clone())),
                caches: crate::testing::caches(""),
                env: Env::real(),
                clock: SteadyClock::new(Env::real()),
                client,
                watching_since: Mutex::new(Instant::now()),
                began_at: None,
            }
        }
    }

    #[test]
    fn the_name_of_a_role_binding_stays_one_segment_of_its_path() {
        let bindings = Resource::new("rbac.authorization.k8s.io", "v1", "rolebindings");
        let path = object_path(&bindings, &Key::new("shop", "a b?c#d"), "");
        assert_eq!(path, "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/a%20b%3Fc%23d");
    }
}
