//! How a proxy gets its table: it watches two Secrets in its own namespace, which the controller writes.
//!
//! One begins the table and the other the credentials. When either changes, the other parts of that document are fetched and a
//! new [`Snapshot`] is sent. A document that is incomplete or cannot be read changes nothing.
//!
//! A proxy may read nothing else. While the API is unreachable, it keeps serving the last table, also after a restart.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::{Balancer, HttpSource, Masters, Resource, Selection, Source, SourceEvent};
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use http::{HeaderValue, Request, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use self::last_table::LastTable;
use crate::route_table::format;
use crate::route_table::parts::{self, Data, Kind};
use crate::route_table::{Credentials, Table};

mod last_table;

const SECRETS: Resource = Resource::new("", "v1", "secrets");
const SERVICE_ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The agent mounts a directory here that lasts as long as the pod.
const TABLE_DIRECTORY: &str = "/var/lib/kontiki-proxy";
/// The agent puts a secret into this variable that lasts as long.
const TABLE_SECRET: &str = "KONTIKI_TABLE_SECRET";
const RETRY: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Everything that a proxy serves.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) table: Arc<Received<Table>>,
    pub(crate) credentials: Arc<Received<Credentials>>,
}

/// A document, and its JSON as the controller wrote it.
pub(crate) struct Received<T> {
    pub(crate) content: T,
    json: Box<RawValue>,
}

impl Snapshot {
    /// The routes and endpoints.
    pub fn table(&self) -> &Table {
        &self.table.content
    }

    /// What the table refers to.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials.content
    }
}

fn decode<T: DeserializeOwned>(json: Box<RawValue>) -> serde_json::Result<Arc<Received<T>>> {
    Ok(Arc::new(Received { content: format::decode(&json)?, json }))
}

/// Why the API cannot be reached from this process.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The environment does not name the API.
    #[error("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT do not hold an address: run the proxy in a pod")]
    NotInPod,
    /// A file of the service account is missing.
    #[error("cannot read {}: run the proxy in a pod that mounts its service account's token", path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The cluster's CA is not usable.
    #[error(transparent)]
    Tls(#[from] client::tls::Error),
}

#[derive(Deserialize)]
struct Secret {
    data: Option<Data>,
}

/// Sends every version of the table of the proxy `name`, with the credentials of this pod. Runs until it is dropped.
pub async fn follow_in_pod(name: &str, sender: watch::Sender<Option<Snapshot>>) -> Result<(), Error> {
    let directory = Path::new(SERVICE_ACCOUNT_DIRECTORY);
    let read = |file: &str| {
        let path = directory.join(file);
        std::fs::read_to_string(&path).map_err(|source| Error::Credentials { path, source })
    };
    let address = api_address().ok_or(Error::NotInPod)?;
    let namespace = read("namespace")?;
    let tls = client::tls::client_config(read("ca.crt")?.as_bytes(), None)?;
    read("token")?;
    let shutdown = CancellationToken::new();
    let _stop_probes = shutdown.clone().drop_guard();
    let token = directory.join("token");
    let secret = std::env::var(TABLE_SECRET).ok().filter(|_| Path::new(TABLE_DIRECTORY).is_dir());
    let last = secret.map(|secret| LastTable { directory: TABLE_DIRECTORY.into(), secret });
    if let Some(snapshot) = last.as_ref().and_then(LastTable::load) {
        tracing::info!("serving the last table until a master responds");
        sender.send_replace(Some(snapshot));
    } else {
        tracing::info!("no table is stored; waiting for a master");
    }
    let service = Balancer::new(Masters::start(vec![address], tls, shutdown)).map_request(
        move |mut request: Request<kube::client::Body>| {
            // The token is rotated, and requests are rare.
            let bearer = format!("Bearer {}", std::fs::read_to_string(&token).unwrap_or_default().trim());
            if let Ok(mut value) = HeaderValue::try_from(bearer) {
                value.set_sensitive(true);
                request.headers_mut().insert(header::AUTHORIZATION, value);
            }
            request
        },
    );
    let client = client::kube_client::over(service, "kontiki-ingress-proxy");

    let keep = OptionFuture::from(last.map(|last| last.keep(sender.subscribe())));
    tokio::join!(keep, follow(client, namespace.trim(), name, sender));
    Ok(())
}

fn api_address() -> Option<SocketAddr> {
    let host: IpAddr = std::env::var("KUBERNETES_SERVICE_HOST").ok()?.parse().ok()?;
    Some(SocketAddr::new(host, std::env::var("KUBERNETES_SERVICE_PORT").ok()?.parse().ok()?))
}

/// Sends every version of the table of the proxy `name`, read through `client`. Nothing is sent until both documents have been read.
pub async fn follow(client: kube::Client, namespace: &str, name: &str, sender: watch::Sender<Option<Snapshot>>) {
    let halves = parking_lot::Mutex::new((None, None));
    let publish = || {
        let both = halves.lock().clone();
        if let (Some(table), Some(credentials)) = both {
            sender.send_replace(Some(Snapshot { table, credentials }));
        }
    };
    let reader = |kind| Reader { client: &client, namespace, proxy: name, kind };
    let (routes, credentials) = (reader(Kind::Routes), reader(Kind::Certificates));
    let on_table = |table| {
        halves.lock().0 = Some(table);
        publish();
    };
    let on_credentials = |credentials| {
        halves.lock().1 = Some(credentials);
        publish();
    };
    tokio::join!(routes.run(on_table), credentials.run(on_credentials));
}

/// Follows one document.
struct Reader<'a> {
    client: &'a kube::Client,
    namespace: &'a str,
    proxy: &'a str,
    kind: Kind,
}

impl Reader<'_> {
    /// Watches the first part, which the controller writes last.
    async fn run<T: DeserializeOwned>(&self, on_change: impl Fn(Arc<Received<T>>)) {
        let secret = self.kind.secret(self.proxy, 0);
        let selection =
            Selection::all(SECRETS).in_namespace(self.namespace).with_fields(format!("metadata.name={secret}"));
        let mut events = HttpSource::new(self.client.clone()).list_and_watch(selection);
        let mut current: Option<String> = None;
        let mut unread: Option<Data> = None;
        loop {
            let event = tokio::select! {
                event = events.next() => event,
                () = tokio::time::sleep(RETRY), if unread.is_some() => Some(SourceEvent::Bookmark(0)),
            };
            let changed = match event {
                None => return,
                Some(SourceEvent::Reset(mut objects, _)) => objects.pop(),
                Some(SourceEvent::Applied(object)) => Some(object),
                Some(SourceEvent::Deleted(..) | SourceEvent::Bookmark(_)) => None,
            };
            if let Some(object) = changed {
                let first = client::decode::decode::<Secret>(object.json()).ok().and_then(|secret| secret.data);
                unread = first.filter(|first| parts::version(first) != current.as_deref());
            }
            let Some(first) = unread.clone() else { continue };
            let version = parts::version(&first).map(str::to_owned);
            let all = self.with_other_parts(first).await;
            match parts::join(&all).and_then(|json| Ok(decode(json)?)) {
                Ok(content) => {
                    (current, unread) = (version, None);
                    on_change(content);
                }
                Err(error) => tracing::warn!(secret, %error, "cannot read the new configuration; keeping the last one"),
            }
        }
    }

    /// All parts, or those up to the first that cannot be fetched.
    async fn with_other_parts(&self, first: Data) -> Vec<Data> {
        let count = parts::count(&first).unwrap_or_default();
        let mut all = vec![first];
        for index in 1..count {
            let Some(part) = self.fetch(index).await else { break };
            all.push(part);
        }
        all
    }

    async fn fetch(&self, index: usize) -> Option<Data> {
        let path = format!("{}/{}", SECRETS.path(self.namespace), self.kind.secret(self.proxy, index));
        let request = Request::get(path).body(Vec::new()).ok()?;
        let text = tokio::time::timeout(REQUEST_TIMEOUT, self.client.request_text(request)).await.ok()?;
        let text = text.inspect_err(|error| tracing::warn!(index, %error, "cannot fetch a part")).ok()?;
        serde_json::from_str::<Secret>(&text).ok()?.data
    }
}
