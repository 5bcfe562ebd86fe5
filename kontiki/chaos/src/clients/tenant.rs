//! The tenant that overloads the masters: a ServiceAccount with the role `edit` in a namespace of its own.
//!
//! It talks to every master directly, and ignores `Retry-After`, as a faulty program would.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::view::{UnstructuredList, View as _, apps::v1::Deployment, authentication::v1::TokenRequest};
use futures_util::FutureExt as _;
use http::Method;
use parking_lot::Mutex;
use rand::distr::{Alphanumeric, SampleString as _};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{rollout, session::Session, writer::Object};
use crate::{api::Api, api::until, faults::overload::Load};

const ACCOUNT: &str = "tenant";
const LARGE_BYTES: usize = 900_000;
/// In base64; a Secret holds three quarters of it.
const SECRET_BYTES: usize = 40_000;
const EVENT_BYTES: usize = 1000;
const REPLICAS: usize = 1_000_000;
const WATCHERS: usize = 1000;
/// How many watches are opened at once.
const HANDSHAKES: usize = 16;
/// A client that does not read cannot see that a master has ended its watch. So half of the watches are replaced this often, and
/// the others stay for as long as the master lets them.
const WATCH_RENEWAL: Duration = Duration::from_secs(30);
/// How many of the newest acknowledged writes are read back.
const READ_BACK: usize = 200;
/// An older Event may have expired.
const EVENT_AGE_MAX: Duration = Duration::from_secs(1800);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// After a failed request, so that the run does not take the CPU time that it shares with the masters.
const PAUSE: Duration = Duration::from_millis(50);

/// A tenant, with what the masters have told it.
pub(crate) struct Tenant {
    load: Load,
    namespace: String,
    masters: Vec<SocketAddr>,
    tls: Arc<ClientConfig>,
    token: String,
    /// Random letters and digits, which are valid in JSON and as base64.
    filler: String,
    handshakes: Semaphore,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    accepted: u64,
    /// By status.
    refused: BTreeMap<u16, u64>,
    unanswered: u64,
    watches: u64,
    last_failure: String,
    /// The name, revision and time of the newest acknowledged writes.
    newest: VecDeque<(String, i64, Instant)>,
}

impl Tenant {
    /// Creates the namespace, the account and its rights, as the administrator.
    pub(crate) async fn admit(session: &Session, namespace: &str, load: Load, lasts: Duration) -> Result<Arc<Self>> {
        let create = async |path: &str, body: Value| session.ask(Method::POST, path, body.to_string()).await;
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}");
        create("/api/v1/namespaces", json!({ "metadata": { "name": namespace } })).await?;
        create(&accounts, json!({ "metadata": { "name": ACCOUNT } })).await?;
        let rule = json!({ "apiGroups": [""], "resources": ["events"], "verbs": ["create"] });
        create(&format!("{rbac}/roles"), json!({ "metadata": { "name": "events" }, "rules": [rule] })).await?;
        for (kind, name) in [("Role", "events"), ("ClusterRole", "edit")] {
            let binding = json!({
                "metadata": { "name": name },
                "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name },
                "subjects": [{ "kind": "ServiceAccount", "name": ACCOUNT, "namespace": namespace }],
            });
            create(&format!("{rbac}/rolebindings"), binding).await?;
        }
        let request = json!({ "spec": { "expirationSeconds": lasts.as_secs() + 3600 } });
        let (_, issued) = create(&format!("{accounts}/{ACCOUNT}/token"), request).await?;
        let issued: Value = serde_json::from_slice(&issued)?;
        let master = session.kubeconfig.masters().into_iter().next().context("the kubeconfig names no master")?;
        let token = TokenRequest::of(&issued).status().token();
        ensure!(!token.is_empty(), "the tenant got no token");
        let tenant = Self {
            load,
            namespace: namespace.to_owned(),
            masters: session.addresses.clone(),
            tls: client::tls::client_config(&master.authority_pem, None)?,
            token: token.to_owned(),
            filler: Alphanumeric.sample_string(&mut rand::rng(), LARGE_BYTES),
            handshakes: Semaphore::new(HANDSHAKES),
            tally: Mutex::default(),
        };
        for master in 0..tenant.masters.len() {
            let has_rights = until(async || tenant.client(master).stream(&tenant.collection()).await).await;
            has_rights.map(drop).context("the tenant's rights have no effect")?;
        }
        Ok(Arc::new(tenant))
    }

    /// Starts the overload. It lasts as long as the tasks, or for replicas as long as the namespace.
    pub(crate) async fn start(self: &Arc<Self>) -> Result<JoinSet<()>> {
        let masters = self.masters.len();
        let (objects, writers, watchers) = match self.load {
            Load::Events => (0, 4 * masters, 0),
            Load::Replicas => (1, 0, 0),
            Load::Rewrite => (1, masters, 0),
            Load::Secrets => (0, masters, 0),
            Load::Watchers => (masters, masters, WATCHERS),
        };
        for number in 0..objects {
            let body = self.object(&format!("large-{number}"));
            let created = until(async || {
                let status = self.write(&mut self.client(number), Method::POST, &self.collection(), body.clone()).await;
                ensure!(matches!(status, Some(201 | 409)), "{}", self.tally.lock().last_failure);
                Ok(())
            });
            created.await.context("the tenant cannot create its first object")?;
        }
        self.tally.lock().accepted = 0;
        let mut tasks = JoinSet::new();
        for number in 0..writers {
            tasks.spawn(self.clone().write_on(number, number.checked_rem(objects)).boxed());
        }
        for number in 0..watchers {
            tasks.spawn(self.clone().watch_on(number).boxed());
        }
        Ok(tasks)
    }

    fn client(&self, number: usize) -> Api {
        Api::new(self.masters[number % self.masters.len()], self.tls.clone()).with_token(&self.token)
    }

    fn collection(&self) -> String {
        let (group, plural) = match self.load {
            Load::Events => ("api", "events"),
            Load::Replicas => ("apis/apps", "deployments"),
            Load::Rewrite | Load::Watchers => ("api", "configmaps"),
            Load::Secrets => ("api", "secrets"),
        };
        format!("/{group}/v1/namespaces/{}/{plural}", self.namespace)
    }

    fn object(&self, name: &str) -> String {
        let with_data = |data: &str| format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"filler":"{data}"}}}}"#);
        match self.load {
            Load::Events => json!({
                "metadata": { "name": name },
                "involvedObject": { "kind": "Pod", "namespace": self.namespace, "name": name },
                "type": "Normal", "reason": "Overload", "message": &self.filler[..EVENT_BYTES],
            })
            .to_string(),
            Load::Replicas => {
                let mut deployment = rollout::deployment(name, REPLICAS);
                let mut editor = Deployment::edit(&mut deployment);
                editor.spec().template().spec().node_selector().insert("kontiki-chaos", "no-such-node");
                deployment.to_string()
            }
            Load::Rewrite | Load::Watchers => with_data(&self.filler),
            Load::Secrets => with_data(&self.filler[..SECRET_BYTES]),
        }
    }

    /// Changes one small key of a large object again and again; without one, creates objects.
    async fn write_on(self: Arc<Self>, writer: usize, large: Option<usize>) {
        let (mut api, collection) = (self.client(writer), self.collection());
        for count in 0..=u64::MAX {
            let name = format!("write-{writer}-{count}");
            let status = match large {
                Some(number) => {
                    let patch = json!({ "data": { "last": name } }).to_string();
                    self.write(&mut api, Method::PATCH, &format!("{collection}/large-{number}"), patch).await
                }
                None => self.write(&mut api, Method::POST, &collection, self.object(&name)).await,
            };
            if !matches!(status, Some(200..300)) {
                sleep(PAUSE).await;
            }
        }
    }

    /// Makes and counts one write. Returns its status, if there was a response.
    async fn write(&self, api: &mut Api, method: Method, path: &str, body: String) -> Option<u16> {
        let exchange = async {
            let (status, response) = timeout(REQUEST_TIMEOUT, api.ask(method, path, body.into())).await??;
            if status.is_success() {
                let object: Object = serde_json::from_slice(&response)?;
                self.tally.lock().accept(object.revision()?, object.metadata.name);
            } else {
                self.tally.lock().refuse(status.as_u16(), &String::from_utf8_lossy(&response));
            }
            anyhow::Ok(status.as_u16())
        };
        let outcome = exchange.await;
        if let Err(error) = &outcome {
            api.forget();
            let mut tally = self.tally.lock();
            tally.unanswered += 1;
            tally.last_failure = format!("{error:#}");
        }
        outcome.ok()
    }

    async fn watch_on(self: Arc<Self>, number: usize) {
        let path = format!("{}?watch=true", self.collection());
        loop {
            let (mut api, turn) = (self.client(number), self.handshakes.acquire().await);
            let Ok(Ok(_unread)) = timeout(REQUEST_TIMEOUT, api.stream(&path)).await else {
                // It keeps its turn meanwhile, which limits the handshakes of all refused watchers together.
                sleep(10 * PAUSE).await;
                continue;
            };
            drop(turn);
            self.tally.lock().watches += 1;
            if number.is_multiple_of(2) { sleep(WATCH_RENEWAL).await } else { std::future::pending().await }
        }
    }

    /// What shows that the masters were under load; an error says why they were not.
    pub(crate) async fn proof(&self, session: &Session) -> Result<String> {
        if self.load != Load::Replicas {
            return self.tally.lock().proof(self.load);
        }
        let path = format!("/api/v1/namespaces/{}/pods?limit=1", self.namespace);
        let list = session.read(&path).await?;
        let more = UnstructuredList::of(&list).metadata().remaining_item_count();
        Ok(format!("{} pods were created", more.context("fewer than two pods were created")? + 1))
    }

    /// Reads the objects of the newest acknowledged writes.
    pub(crate) async fn read_back(&self, session: &Session) -> Result<Vec<ReadBack>> {
        let mut newest = BTreeMap::new();
        for (name, revision, at) in &self.tally.lock().newest {
            if self.load != Load::Events || at.elapsed() < EVENT_AGE_MAX {
                let highest = newest.entry(name.clone()).or_insert(*revision);
                *highest = (*highest).max(*revision);
            }
        }
        let mut all = Vec::new();
        for (name, acknowledged) in newest {
            let (status, body) = session.get(&format!("{}/{name}", self.collection())).await?;
            let found = if status == 404 { None } else { Some(serde_json::from_slice::<Object>(&body)?.revision()?) };
            all.push(ReadBack { name, acknowledged, found });
        }
        Ok(all)
    }
}

/// An object of the tenant, with the revision that was acknowledged last and the one that it has.
#[derive(Clone, Debug)]
pub(crate) struct ReadBack {
    pub(crate) name: String,
    pub(crate) acknowledged: i64,
    pub(crate) found: Option<i64>,
}

impl Tally {
    fn accept(&mut self, revision: i64, name: String) {
        self.accepted += 1;
        if self.newest.len() == READ_BACK {
            self.newest.pop_front();
        }
        self.newest.push_back((name, revision, Instant::now()));
    }

    fn refuse(&mut self, status: u16, response: &str) {
        *self.refused.entry(status).or_default() += 1;
        self.last_failure = format!("status {status}: {response}");
    }

    fn proof(&self, load: Load) -> Result<String> {
        ensure!(self.accepted > 0, "no write was accepted: {}", self.last_failure);
        ensure!(!self.refused.contains_key(&401), "the tenant's token was refused");
        let mut parts = vec![format!("{} writes accepted", self.accepted)];
        parts.extend(self.refused.iter().map(|(status, count)| format!("{count} refused with {status}")));
        parts.extend((self.unanswered > 0).then(|| format!("{} without a response", self.unanswered)));
        if load == Load::Watchers {
            ensure!(self.watches > 0, "no watch was opened");
            parts.push(format!("{} watches opened", self.watches));
        }
        Ok(parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overload_counts_only_if_the_tenant_got_in() {
        let mut tally = Tally::default();
        tally.refuse(403, "forbidden");
        let failure = |tally: &Tally, load| tally.proof(load).unwrap_err().to_string();
        assert_eq!(failure(&tally, Load::Secrets), "no write was accepted: status 403: forbidden");
        (0..500).for_each(|revision| tally.accept(revision, "a".into()));
        assert_eq!(tally.proof(Load::Secrets).unwrap(), "500 writes accepted, 1 refused with 403");
        assert_eq!(tally.newest.len(), READ_BACK);
        assert_eq!(failure(&tally, Load::Watchers), "no watch was opened");
        tally.refuse(401, "expired");
        assert_eq!(failure(&tally, Load::Secrets), "the tenant's token was refused");
    }
}
