//! Carries out one task at the CA.
//!
//! An order is first recorded in the ledger. Then the CA sets its challenges, the proxies get the responses, the CA validates them,
//! and the certificate goes into its Secret. The outcome is recorded last, so an order that is interrupted counts as a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ::ingress::acme::{CHALLENGE_PATH, token};
use ::ingress::route_table::ADMIN_PORT;
use client::{EventRecorder, Key};
use http::{Method, Request, StatusCode};
use instant_acme::{Account, AccountCredentials, ExternalAccountKey, NewAccount, Order};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::authority::{self, Challenges, describe};
use super::store::{await_cache, save, unwritten};
use super::transport::{RetryAfter, Transport};
use crate::acme::ledger::{ADVICE_PERIOD, time};
use crate::acme::secret::{self, Leaf};
use crate::acme::{Options, Purpose, Task, ready_pods};
use crate::framework::Failure;
use crate::framework::caches::resources::{CONFIG_MAPS, PODS, SECRETS};
use crate::framework::plan::normal;
use crate::ingress::challenges;
use crate::ingress::manifests::MANAGED_BY_LABEL;
use crate::meta::fnv1a;
use crate::runtime::apply_plan::request;
use crate::runtime::{Acting, object_path};

/// The namespace of the account's Secret.
const SYSTEM: &str = "kube-system";
/// The keys of the account's Secret.
const CREDENTIALS: &str = "account.json";
const CONTACTS: &str = "contacts";
/// For all pods of an order's proxies to get its challenges.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// What the tasks of one term share.
pub(super) struct Issuer {
    acting: Arc<Acting>,
    pub(super) options: Options,
    recorder: EventRecorder,
    /// Held while the account is read, so that only one task creates it.
    account: tokio::sync::Mutex<()>,
}

impl Issuer {
    pub(super) fn new(acting: Arc<Acting>, options: Options, recorder: EventRecorder) -> Self {
        Self { acting, options, recorder, account: tokio::sync::Mutex::new(()) }
    }

    fn now(&self) -> i64 {
        self.acting.clock.now().as_second()
    }

    /// Fails only if the ledger cannot be written. All other failures are entered there.
    pub(super) async fn carry_out(&self, mut task: Task) -> Result<(), String> {
        let (name, retry_after) = (task.secret.name.clone(), RetryAfter::default());
        if task.purpose == Purpose::Advice {
            let id = task.ledger.issued(&name).map_or_default(|issued| issued.id.clone());
            let (renew_at, again) = match self.account(&retry_after).await {
                Ok(account) => authority::advice(&account, &id).await,
                Err(_) => (None, ADVICE_PERIOD),
            };
            task.ledger.advise(&name, renew_at, self.now() + again);
            return save(&self.acting, &mut task.ledger, &task.secret).await;
        }
        task.ledger.begin(&name, task.purpose, task.input_hash, self.now());
        save(&self.acting, &mut task.ledger, &task.secret).await?;
        let outcome = match self.validated(&task, &retry_after).await {
            Ok(mut order) => {
                let collected = self.collect(&mut task, &mut order).await;
                authority::close(&mut order).await;
                collected
            }
            Err(why) => {
                task.ledger.refund(&name);
                Err(why)
            }
        };
        match outcome {
            Ok(()) => task.ledger.succeed(&name),
            Err(why) => task.ledger.fail(&name, &why, retry_after.load(Ordering::Relaxed), self.now()),
        }
        save(&self.acting, &mut task.ledger, &task.secret).await
    }

    /// The cluster's account at the CA, which the first order creates.
    async fn account(&self, retry_after: &RetryAfter) -> Result<Account, String> {
        let _alone = self.account.lock().await;
        let Options { directory, contacts, external_account, .. } = &self.options;
        let transport = Transport::new(&self.options, retry_after.clone()).map_err(|error| error.to_string())?;
        let builder = Account::builder_with_http(Box::new(transport));
        let key = Key::new(SYSTEM, format!("kontiki-acme-account-{:08x}", fnv1a(&[directory.as_bytes()])));
        let failed = |error: kube::Error| unwritten("Secret", &key, error);
        let secrets: Api<Secret> = Api::namespaced(self.acting.client.clone(), SYSTEM);
        let (listed, contact) = (contacts.join(","), contacts.iter().map(String::as_str).collect::<Vec<&str>>());
        let Some(stored) = secrets.get_opt(&key.name).await.map_err(failed)? else {
            let new = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
            let binding = external_account.as_ref().map(|(id, key)| ExternalAccountKey::new(id.clone(), key));
            let created = builder.create(&new, directory.clone(), binding.as_ref()).await;
            let (account, credentials) = created.map_err(|error| format!("no account: {}", describe(error)))?;
            let body = json!({
                "apiVersion": "v1", "kind": "Secret",
                "metadata": {"name": &*key.name, "labels": {MANAGED_BY_LABEL: "kontiki"}},
                "stringData": {CREDENTIALS: json!(credentials).to_string(), CONTACTS: listed},
            });
            request(&self.acting.client, Method::POST, &SECRETS.path(SYSTEM), Some(&body)).await.map_err(failed)?;
            return Ok(account);
        };
        let mut data = stored.data.unwrap_or_default();
        let credentials = serde_json::from_slice::<AccountCredentials>(&data.remove(CREDENTIALS).unwrap_or_default().0);
        let credentials =
            credentials.map_err(|_| format!("Secret {key} is damaged: have an administrator delete it"))?;
        let account = builder.from_credentials(credentials).await.map_err(describe)?;
        if data.remove(CONTACTS).unwrap_or_default().0 != listed.as_bytes() {
            account.update_contacts(&contact).await.map_err(|error| format!("--acme-email: {}", describe(error)))?;
            let patch = Patch::Merge(json!({"stringData": {CONTACTS: listed}}));
            secrets.patch(&key.name, &PatchParams::default(), &patch).await.map_err(failed)?;
        }
        Ok(account)
    }

    /// An order whose hosts the CA has found at the task's proxies.
    async fn validated(&self, task: &Task, retry_after: &RetryAfter) -> Result<Order, String> {
        // A quota or a policy would otherwise waste a certificate at each attempt.
        self.store(&task.secret, None).await?;
        let account = self.account(retry_after).await?;
        let hosts: Vec<String> = task.hosts.keys().cloned().collect();
        let replaced = task.ledger.issued(&task.secret.name).filter(|_| task.purpose == Purpose::Renewal);
        let replaced = replaced.map_or_default(|issued| issued.id.clone());
        let (mut order, challenges) = authority::open(&account, &hosts, &replaced).await?;
        let outcome = match self.spread(task, &challenges).await {
            Ok(()) => authority::validate(&mut order).await,
            Err(why) => Err(why),
        };
        self.publish(&task.secret.namespace, Value::Null).await.ok();
        match outcome {
            Ok(()) => Ok(order),
            Err(why) => Err(authority::close(&mut order).await.unwrap_or(why)),
        }
    }

    /// Gives each proxy its challenges, and waits until all its ready pods have them.
    async fn spread(&self, task: &Task, open: &Challenges) -> Result<(), String> {
        // A pod gets all its challenges at once, so one token stands for them.
        let (mut lines, mut tokens) = (String::new(), BTreeMap::<Key, String>::new());
        for (host, response) in open {
            for proxy in task.hosts.get(host).into_iter().flatten() {
                lines.push_str(&challenges::line(proxy, response));
                tokens.insert(proxy.clone(), token(response).to_owned());
            }
        }
        self.publish(&task.secret.namespace, lines.into()).await?;
        let (began, mut confirmed) = (Instant::now(), BTreeSet::<Key>::new());
        for (proxy, token) in &tokens {
            loop {
                let pods = ready_pods(&self.acting.caches, proxy);
                let lacking = pods.iter().find(|pod| !confirmed.contains(*pod)).cloned();
                let why = match lacking {
                    None if pods.is_empty() => format!("the proxy {proxy} has no ready pod"),
                    None => break,
                    Some(pod) if began.elapsed() < SPREAD_TIMEOUT && self.serves(&pod, token).await => {
                        confirmed.insert(pod);
                        continue;
                    }
                    Some(pod) => {
                        format!("pod {pod} does not serve the challenge: check its log, and its agent's release")
                    }
                };
                if began.elapsed() >= SPREAD_TIMEOUT {
                    return Err(why);
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Asks a pod through its agent, never the host itself. The pod may be a tenant's, so no body is asked for.
    async fn serves(&self, pod: &Key, token: &str) -> bool {
        let path = format!("{}:{ADMIN_PORT}/proxy{CHALLENGE_PATH}{token}", object_path(&PODS, pod, ""));
        let Ok(probe) = Request::head(path).body(kube::client::Body::from(Vec::<u8>::new())) else { return false };
        let response = timeout(PROBE_TIMEOUT, self.acting.client.send(probe)).await;
        matches!(response, Ok(Ok(response)) if response.status() == StatusCode::OK)
    }

    /// Sets the open challenges of a namespace; null removes them.
    async fn publish(&self, namespace: &str, lines: Value) -> Result<(), String> {
        let (key, client) = (challenges::key(), &self.acting.client);
        if self.acting.caches.get(&CONFIG_MAPS, &key).is_none() {
            let metadata = json!({"name": &*key.name, "labels": {MANAGED_BY_LABEL: "kontiki"}});
            let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
            // Another task may have been first. If not, the patch fails too.
            request(client, Method::POST, &CONFIG_MAPS.path(&key.namespace), Some(&body)).await.ok();
        }
        let patch = json!({"data": {namespace: lines}});
        let written = request(client, Method::PATCH, &object_path(&CONFIG_MAPS, &key, ""), Some(&patch)).await;
        written.map(drop).map_err(|error| unwritten("ConfigMap", &key, error))
    }

    /// Gets the certificate of a validated order into its Secret.
    async fn collect(&self, task: &mut Task, order: &mut Order) -> Result<(), String> {
        let (chain, key) = authority::finalize(order).await?;
        let leaf = Leaf::parse(chain.as_bytes()).filter(|leaf| task.hosts.keys().all(|host| leaf.hosts.contains(host)));
        let leaf = leaf.ok_or("the CA has sent no certificate for these hosts")?;
        if leaf.renew_at <= self.now() {
            return Err(format!("the new certificate expires at {}: check the masters' clocks", time(leaf.expires).0));
        }
        let message = format!("Secret {}: the certificate is valid until {}", task.secret.name, time(leaf.expires).0);
        task.ledger.issue(&task.secret.name, leaf, self.now());
        self.store(&task.secret, Some((chain.as_str(), key.as_str()))).await?;
        for about in &task.about {
            self.recorder.record(normal(about, "CertificateIssued", message.as_str()));
        }
        Ok(())
    }

    /// Writes a chain and its key, unless the Secret is somebody else's. Without them it is a dry run.
    async fn store(&self, key: &Key, files: Option<(&str, &str)>) -> Result<(), String> {
        let failed = |error: kube::Error| format!("it cannot be written: {}", Failure::from(error).message);
        let secrets: Api<Secret> = Api::namespaced(self.acting.client.clone(), &key.namespace);
        let old = secrets.get_opt(&key.name).await.map_err(failed)?;
        if old.as_ref().is_some_and(|old| !secret::is_own(old)) {
            return Err("somebody else has written it meanwhile".to_owned());
        }
        let (exists, mut new) = (old.is_some(), old.unwrap_or_default());
        new.metadata.name = Some(key.name.to_string());
        let (chain, private) = files.unwrap_or(("-", "-"));
        secret::fill(&mut new, &self.options.directory, chain, private);
        let params = PostParams { dry_run: files.is_none(), ..PostParams::default() };
        let written =
            if exists { secrets.replace(&key.name, &params, &new).await } else { secrets.create(&params, &new).await };
        let revision = written.map_err(failed)?.metadata.resource_version.filter(|_| files.is_some());
        await_cache(&self.acting, &SECRETS, revision.as_deref()).await;
        Ok(())
    }
}
