//! Reads objects of any kind as JSON, with the user's credentials and through the balancer: for `why`, `history` and `ui`.

use std::{borrow::Cow, time::Duration};

use anyhow::Result;
pub(crate) use apimachinery::percent::encode;
use apimachinery::text::printable;
use apimachinery::view::{List, UnstructuredList, View as _, meta::v1::Status};
use bytes::Bytes;
use client::Masters;
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use kontiki_access::{
    api_access::{ApiAccess, Transport},
    connection::{Connection, TargetArgs},
    kubeconfig::Merged,
};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::args::ObjectArgs;

pub(crate) const JSON: &str = "application/json";
const DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A failed request, as in a `metav1.Status`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", printable(.message))]
pub(crate) struct Failure {
    pub(crate) code: u16,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u16, reason: &str, message: impl ToString) -> Self {
        Self { code, reason: reason.to_owned(), message: message.to_string() }
    }

    pub(crate) fn bad_request(message: impl ToString) -> Self {
        Self::new(400, "BadRequest", message)
    }

    pub(crate) fn unavailable(message: impl ToString) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }

    /// Of a response that is no success.
    pub(crate) async fn of(response: Response<Incoming>) -> Self {
        let code = response.status();
        let body = read(response).await.unwrap_or_default();
        let status: Value = serde_json::from_slice(&body).unwrap_or_default();
        let status = Status::of(&status);
        match status.message() {
            "" => Self::new(code.as_u16(), status.reason(), code),
            message => Self::new(code.as_u16(), status.reason(), message),
        }
    }

    pub(crate) fn status(&self) -> Value {
        let Self { code, reason, message } = self;
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message})
    }
}

/// A resource at one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Type {
    pub(crate) api_version: Cow<'static, str>,
    pub(crate) kind: Cow<'static, str>,
    pub(crate) resource: Cow<'static, str>,
    pub(crate) namespaced: bool,
}

impl Type {
    pub(crate) const fn new(
        api_version: &'static str,
        kind: &'static str,
        resource: &'static str,
        namespaced: bool,
    ) -> Self {
        Self {
            api_version: Cow::Borrowed(api_version),
            kind: Cow::Borrowed(kind),
            resource: Cow::Borrowed(resource),
            namespaced,
        }
    }

    pub(crate) fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }

    /// The path of the collection in a namespace, or in all if that is empty.
    pub(crate) fn path(&self, namespace: &str) -> String {
        let root = if self.group().is_empty() { "api" } else { "apis" };
        match self.namespaced && !namespace.is_empty() {
            true => format!("/{root}/{}/namespaces/{}/{}", self.api_version, encode(namespace), self.resource),
            false => format!("/{root}/{}/{}", self.api_version, self.resource),
        }
    }
}

apimachinery::view! {
    /// A group in an aggregated discovery document.
    struct ServedGroup, ServedGroupMut {
        "versions" versions: List<'a, ServedVersion<'a>>,
    }

    struct ServedVersion, ServedVersionMut {
        "version" version: &'a str,
        "resources" resources: List<'a, ServedResource<'a>>,
    }

    struct ServedResource, ServedResourceMut {
        "resource" resource: &'a str,
        "singularResource" singular_resource: &'a str,
        "shortNames" short_names: List<'a, &'a str>,
        "responseKind" response_kind: ResponseKind<'a>,
        "scope" scope: &'a str,
    }

    struct ResponseKind, ResponseKindMut {
        "kind" kind: &'a str,
    }
}

/// The types that a cluster serves, each with its names, in order of priority.
#[derive(Clone, Default)]
pub(crate) struct Catalog(Vec<(Type, Vec<String>)>);

impl Catalog {
    /// Adds the groups of an aggregated discovery document.
    pub(crate) fn add(&mut self, discovery: &Value) {
        for group in UnstructuredList::of(discovery).items() {
            for version in ServedGroup::of(group).versions() {
                let api_version = format!("{}/{}", group.metadata().name(), version.version());
                for entry in version.resources() {
                    let found = Type {
                        api_version: api_version.trim_start_matches('/').to_owned().into(),
                        kind: entry.response_kind().kind().to_owned().into(),
                        resource: entry.resource().to_owned().into(),
                        namespaced: entry.scope() == "Namespaced",
                    };
                    let names = [entry.resource(), entry.singular_resource(), entry.response_kind().kind()];
                    let names = names.into_iter().chain(entry.short_names());
                    self.0.push((found, names.map(str::to_lowercase).collect()));
                }
            }
        }
    }

    /// Finds `NAME[.VERSION][.GROUP]`, as kubectl does.
    pub(crate) fn find(&self, wanted: &str) -> Option<&Type> {
        let wanted = wanted.to_lowercase();
        let (name, group) = wanted.split_once('.').unwrap_or((&wanted, ""));
        let is_in_group = |found: &Type| {
            let version = found.api_version.rsplit('/').next().unwrap_or_default();
            group.is_empty() || group == found.group() || group == format!("{version}.{}", found.group())
        };
        let is_named = |names: &[String]| !name.is_empty() && names.iter().any(|it| it == name);
        self.0.iter().find(|(found, names)| is_named(names) && is_in_group(found)).map(|(found, _)| found)
    }
}

/// One object, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub(crate) r#type: Type,
    /// Empty if the type has none.
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Subject {
    pub(crate) fn new(r#type: &Type, namespace: &str, name: &str) -> Self {
        let namespace = if r#type.namespaced { namespace } else { "" };
        Self { r#type: r#type.clone(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.r#type.path(&self.namespace), encode(&self.name))
    }

    /// Like `deployment/web`.
    pub(crate) fn label(&self) -> String {
        format!("{}/{}", self.r#type.kind.to_lowercase(), self.name)
    }

    /// Like `deployment/web in namespace default`.
    pub(crate) fn describe(&self) -> String {
        match self.namespace.as_str() {
            "" => self.label(),
            namespace => format!("{} in namespace {namespace}", self.label()),
        }
    }

    /// The same as arguments of kubectl.
    pub(crate) fn arguments(&self) -> String {
        match self.namespace.as_str() {
            "" => self.label(),
            namespace => format!("{} -n {namespace}", self.label()),
        }
    }
}

/// The API of one cluster, as one user.
pub(crate) struct Api {
    pub(crate) access: ApiAccess,
    /// The cluster's name in the kubeconfig.
    pub(crate) cluster: String,
    /// The context's namespace.
    pub(crate) namespace: String,
    /// Whose credentials these are, for the message when a master rejects them.
    owner: String,
    transport: Transport,
}

impl Api {
    /// Finds the cluster, and probes its masters until it is dropped.
    pub(crate) async fn connect(target: &TargetArgs) -> Result<Self> {
        let connection = Connection::find(target)?;
        let (files, context) = match &connection {
            Connection::Local(cluster, _) => (vec![cluster.dir.join("kubeconfig")], Some("kontiki")),
            Connection::Master(..) => (Vec::new(), None),
            Connection::Remote(_) => (target.kubeconfig_files(), target.context.as_deref()),
        };
        let merged = Merged::read(&files)?;
        let mut api = Self::of(connection.api()?).await?;
        if let Some(user) = merged.context_field(context, "user") {
            let files: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
            api.owner = format!("user {user:?} in {}", files.join(":"));
        }
        let field = |name, default| merged.context_field(context, name).map_or(default, str::to_owned);
        Ok(Self { cluster: field("cluster", api.cluster), namespace: field("namespace", api.namespace), ..api })
    }

    /// The same for a cluster that has been found, without the names in its kubeconfig.
    pub(crate) async fn of(access: ApiAccess) -> Result<Self> {
        let transport = Transport::start(&access, CancellationToken::new()).await?;
        let (cluster, namespace, owner) = ("kontiki".to_owned(), "default".to_owned(), "this user".to_owned());
        Ok(Self { access, cluster, namespace, owner, transport })
    }

    pub(crate) fn masters(&self) -> &Masters {
        self.transport.masters()
    }

    /// A typed client over the same connections.
    pub(crate) fn kube(&self) -> kube::Client {
        self.transport.clone().client("kontiki")
    }

    /// Sends a request to a ready master. Any response counts as success, unless it rejects the credentials.
    pub(crate) async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, Failure> {
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static("kontiki"));
        let sent = self.transport.clone().send(request.map(kube::client::Body::from)).await;
        let response = sent.map_err(|error| match error.downcast_ref() {
            Some(client::balancer::Error::NoMaster(_)) => Failure::unavailable(error),
            _ => Failure::new(502, "BadGateway", error),
        })?;
        if response.status() != http::StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let failure = Failure::of(response).await;
        Err(Failure { message: self.access.explain_rejection(&self.owner, &failure.message), ..failure })
    }

    /// The head of a successful response to a GET.
    pub(crate) async fn open(&self, path: &str, accept: &str) -> Result<Response<Incoming>, Failure> {
        let request = Request::get(path).header(header::ACCEPT, accept).body(Bytes::new());
        let response = self.send(request.map_err(Failure::bad_request)?).await?;
        if response.status().is_success() { Ok(response) } else { Err(Failure::of(response).await) }
    }

    /// Its body.
    pub(crate) async fn bytes(&self, path: &str, accept: &str) -> Result<Bytes, Failure> {
        let body = tokio::time::timeout(READ_TIMEOUT, async { read(self.open(path, accept).await?).await }).await;
        body.map_err(|_| Failure::unavailable("the masters do not respond: see `kontiki status`"))?
    }

    /// The same, decoded.
    pub(crate) async fn get(&self, path: &str, accept: &str) -> Result<Value, Failure> {
        let decoded = apimachinery::codec::json::to_value(&self.bytes(path, accept).await?);
        decoded
            .map_err(|error| Failure::new(502, "BadGateway", format!("cannot decode the response to {path}: {error}")))
    }

    pub(crate) async fn catalog(&self) -> Result<Catalog, Failure> {
        let (core, groups) = tokio::try_join!(self.get("/api", DISCOVERY), self.get("/apis", DISCOVERY))?;
        let mut catalog = Catalog::default();
        catalog.add(&core);
        catalog.add(&groups);
        Ok(catalog)
    }

    /// An empty namespace stands for the context's.
    pub(crate) async fn subject(&self, r#type: &str, namespace: &str, name: &str) -> Result<Subject, Failure> {
        if let Some(bad) = [name, namespace].into_iter().find(|it| matches!(*it, "." | "..") || it.contains(['/', '%']))
        {
            return Err(Failure::bad_request(format!("{bad:?} is not a valid name")));
        }
        if name.is_empty() {
            return Err(Failure::bad_request("name an object as TYPE/NAME, like deployment/web"));
        }
        let catalog = self.catalog().await?;
        let unknown =
            || Failure::new(404, "NotFound", format!("there is no type {type:?}: see `kubectl api-resources`"));
        let namespace = if namespace.is_empty() { self.namespace.as_str() } else { namespace };
        Ok(Subject::new(catalog.find(r#type).ok_or_else(unknown)?, namespace, name))
    }

    /// The object that a command names.
    pub(crate) async fn subject_of(&self, args: &ObjectArgs) -> Result<Subject, Failure> {
        let object = args.object.as_deref().unwrap_or_default();
        let (r#type, name) = match &args.name {
            Some(name) => (object, name.as_str()),
            None => object.split_once('/').unwrap_or((object, "")),
        };
        self.subject(r#type, args.namespace.as_deref().unwrap_or_default(), name).await
    }
}

pub(crate) async fn read(response: Response<Incoming>) -> Result<Bytes, Failure> {
    match Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) => Err(Failure::new(502, "BadGateway", format!("cannot read the response: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_is_found_by_any_of_its_names() {
        let group = |group: &str, resource: &str, kind: &str| {
            let entry = json!({"resource": resource, "responseKind": {"kind": kind}, "scope": "Namespaced", "shortNames": ["ev"]});
            json!({"metadata": {"name": group}, "versions": [{"version": "v1", "resources": [entry]}]})
        };
        let mut catalog = Catalog::default();
        catalog.add(&json!({"items": [group("", "events", "Event"), group("events.k8s.io", "events", "Event")]}));
        let path = |wanted| catalog.find(wanted).map(|found| Subject::new(found, "a", "b?c").path());
        for wanted in ["events", "Event", "ev", "events."] {
            assert_eq!(path(wanted).as_deref(), Some("/api/v1/namespaces/a/events/b%3Fc"), "{wanted}");
        }
        for wanted in ["events.events.k8s.io", "event.v1.events.k8s.io"] {
            assert_eq!(path(wanted).as_deref(), Some("/apis/events.k8s.io/v1/namespaces/a/events/b%3Fc"), "{wanted}");
        }
        assert_eq!([path(""), path("events.apps"), path("events/proxy")], [None, None, None]);
    }
}
