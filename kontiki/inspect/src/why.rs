//! `kontiki why`: the chain of causes from a symptom down to the thing to fix.
//!
//! **The analysis is pure.** It looks objects up in a [`World`], which notes those that it lacks; they are fetched, and the
//! analysis runs again until nothing is lacking.

use std::pin::Pin;

use anyhow::Result;
use apimachinery::codec::json;
use apimachinery::text::printable;
use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kontiki_access::{api_access::ApiAccess, connection::Connection, output::Output};
use kontiki_host::text::terminal_json;
use kontiki_problems::{
    list::{Problems, Scope},
    survey,
};
use serde::Serialize;
use serde_json::Value;

use crate::{
    any_kind::{Api, Catalog, Failure, JSON, Subject, Type},
    args::ObjectArgs,
};

mod acme;
mod annotations;
mod cluster;
mod devices;
mod fields;
mod finding;
mod gateway;
mod helm;
mod ingress;
mod object;
mod overview;
mod own_kinds;
mod pod;
mod replicas;
mod scheduling;
mod service;
mod storage;
#[cfg(test)]
mod tests;
mod workload;
mod world;

use finding::{Cause, Finding};
use object::Object;
use replicas::Replicas;
use workload::Set;
use world::{Found, Query, Reply, World};

/// Each round goes at least one step further down the chain.
const ROUNDS_MAX: usize = 24;
const REQUESTS_AT_ONCE: usize = 8;
const PAGE: usize = 500;
/// Of the objects beside the chain that cannot be decoded.
const UNDECODABLE_MAX: usize = 3;
const LOG_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// The output of `-o json`.
#[derive(Serialize)]
pub(crate) struct Explanation {
    healthy: bool,
    root: Finding,
    /// The resources that the user may not read, so that the explanation may be incomplete.
    unreadable: Vec<String>,
}

/// Where the objects are read.
#[derive(Clone, Copy)]
enum Source<'a> {
    User(&'a Api),
    /// A master's client within its own process.
    Master(&'a kube::Client),
}

impl Source<'_> {
    async fn bytes(self, path: &str, accept: &str) -> Result<Bytes, Failure> {
        let client = match self {
            Self::User(api) => return api.bytes(path, accept).await,
            Self::Master(client) => client,
        };
        let request = http::Request::get(path).body(Vec::new()).map_err(Failure::bad_request)?;
        client.request_text(request).await.map(Bytes::from).map_err(|error| match error {
            kube::Error::Api(status) => Failure::new(status.code, &status.reason, &status.message),
            error => Failure::unavailable(error),
        })
    }

    /// A master does without, and so does not name the objects that hold up the deletion of a namespace.
    async fn catalog(self) -> Result<Catalog, Failure> {
        match self {
            Self::User(api) => api.catalog().await,
            Self::Master(_) => Ok(Catalog::default()),
        }
    }
}

/// Prints the explanation of an object, or else all problems. False if the object is not healthy, or there may be a problem.
pub async fn run(args: &ObjectArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    let api = Api::connect(&args.target).await?;
    if args.object.is_none() {
        return list_problems(&api, args, say).await;
    }
    let explanation = explain(&api, &api.subject_of(args).await?).await?;
    match args.output {
        Output::Json => say(&terminal_json(&explanation)?),
        Output::Table => say(&explanation.render()),
    }
    Ok(explanation.healthy)
}

/// Without `-n` it covers all namespaces, or the context's for a user who may not list the pods of all.
async fn list_problems(api: &Api, args: &ObjectArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    let mut namespace = args.namespace.as_deref().unwrap_or_default();
    if !namespace.is_empty() {
        // A misspelt namespace must not pass for a healthy one.
        if let Err(failure @ Failure { code: 404, .. }) =
            get(Source::User(api), &api.subject("namespace", "", namespace).await?).await
        {
            return Err(failure.into());
        }
    }
    let mut found = problems(api, namespace).await?;
    if namespace.is_empty() && found.lacks_pods() {
        namespace = &api.namespace;
        found = problems(api, namespace).await?;
    }
    anyhow::ensure!(!found.lacks_pods(), "you may not list the pods of namespace {namespace:?}: name yours with -n");
    match args.output {
        Output::Json => say(&terminal_json(&found)?),
        Output::Table => say(&found.render(namespace)),
    }
    Ok(found.passes())
}

/// The analysis of the objects for `kontiki status` and `kontiki doctor`; a [`Finder`](kontiki_problems::list::Finder).
pub fn find_problems(access: ApiAccess) -> Pin<Box<dyn Future<Output = Result<Problems>>>> {
    Box::pin(async move {
        let api = Api::of(access).await?;
        Ok(broken_objects(&api, "").await?.summary)
    })
}

/// The same for the leader's reports; an [`Analysis`](kontiki_problems::list::Analysis).
pub fn analyse(client: kube::Client, scope: Scope) -> BoxFuture<'static, Result<Problems>> {
    Box::pin(async move {
        let world = World::new(apimachinery::clock::now(), false);
        let analyse = |world: &World| match scope {
            Scope::Machines => overview::machines(world),
            Scope::Everything => overview::problems(world, "").summary,
        };
        Ok(solve(Source::Master(&client), world, analyse).await?)
    })
}

pub(crate) async fn explain(api: &Api, subject: &Subject) -> Result<Explanation, Failure> {
    let object = get(Source::User(api), subject).await.map_err(|failure| match failure.code {
        404 => Failure {
            message: format!("{} does not exist; `kontiki history` shows whether it was deleted", subject.describe()),
            ..failure
        },
        _ => failure,
    })?;
    solve(Source::User(api), World::new(apimachinery::clock::now(), true), |world| {
        Explanation::of(world, subject, &object)
    })
    .await
}

/// Everything that is broken in a namespace, or in the whole cluster if that is empty.
pub(crate) async fn problems(api: &Api, namespace: &str) -> Result<overview::Problems, Failure> {
    if !namespace.is_empty() {
        return broken_objects(api, namespace).await;
    }
    // The masters of the kubeconfig may be the ones that are down.
    let mut access = api.access.clone();
    access.servers.extend(api.masters().list().iter().map(|(address, _)| format!("https://{address}")));
    let mut found = Err(Failure::unavailable("the objects cannot be read in time: name a namespace"));
    let objects = async {
        found = broken_objects(api, "").await;
        Ok(found.as_ref().map_err(Failure::clone)?.summary.clone())
    };
    let connection = Connection::Remote(access);
    let all = survey::find(&connection, objects).await.map_err(|error| Failure::unavailable(format!("{error:#}")))?;
    match found {
        Err(failure) if all.items.is_empty() => Err(failure),
        found => Ok(found.unwrap_or_default().within_cluster(all)),
    }
}

async fn broken_objects(api: &Api, namespace: &str) -> Result<overview::Problems, Failure> {
    solve(Source::User(api), World::new(apimachinery::clock::now(), false), |world| {
        overview::problems(world, namespace)
    })
    .await
}

async fn solve<T>(api: Source<'_>, mut world: World, analyse: impl Fn(&World) -> T) -> Result<T, Failure> {
    let is_thorough = world.is_thorough;
    for _ in 0..ROUNDS_MAX {
        let result = tokio::task::block_in_place(|| analyse(&world));
        let lacking = world.take_lacking();
        if lacking.is_empty() {
            return Ok(result);
        }
        let mut replies =
            stream::iter(lacking).map(|query| fetch(api, query, is_thorough)).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some((query, reply)) = replies.next().await {
            world.insert(query, reply?);
        }
    }
    Err(Failure::new(500, "InternalError", "the chain of causes is too long: ask about an object further down"))
}

async fn fetch(api: Source<'_>, query: Query, is_thorough: bool) -> (Query, Result<Reply, Failure>) {
    let reply = match &query {
        Query::Types => api.catalog().await.map(Reply::Types),
        Query::Get(subject) => get(api, subject).await.map(|object| Reply::objects(vec![object])),
        Query::List(r#type, namespace, selector) => {
            let replicas = (!is_thorough && *r#type == object::PODS).then(Replicas::default);
            list(api, r#type, namespace, selector, replicas).await.map(Reply::objects)
        }
        Query::Log(path) => {
            // A node that does not respond only costs the explanation some lines.
            let log = tokio::time::timeout(LOG_TIMEOUT, api.bytes(path, "*/*")).await.ok().and_then(Result::ok);
            Ok(Reply::Log(String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()))
        }
    };
    let reply = reply.or_else(|failure| match failure.code {
        403 => Ok(Reply::Forbidden),
        404 | 405 => Ok(Reply::objects(Vec::new())),
        _ => Err(failure),
    });
    (query, reply)
}

async fn get(api: Source<'_>, subject: &Subject) -> Result<Object, Failure> {
    let text = api.bytes(&subject.path(), JSON).await?;
    Ok(Object::decode(&subject.r#type, &text))
}

/// The items of one response to a list request, and the token of the next. Each is decoded by itself, so that a bad one hides no others.
fn decode_page(
    r#type: &Type,
    page: &[u8],
    replicas: &mut Option<Replicas>,
) -> serde_json::Result<(Vec<Object>, String)> {
    let [metadata, items] = json::members(page, ["metadata", "items"])?;
    let metadata: Option<ListMeta> = serde_json::from_str(metadata)?;
    let token = metadata.and_then(|metadata| metadata.continue_).unwrap_or_default();

    let decode = |item: &str| world::trim(Object::decode(r#type, item.as_bytes()));
    let is_needed = |item: &&str| !replicas.as_mut().is_some_and(|seen| seen.is_repeated(item));
    Ok((json::elements(items)?.into_iter().filter(is_needed).map(decode).collect(), token))
}

async fn list(
    api: Source<'_>,
    r#type: &Type,
    namespace: &str,
    selector: &str,
    mut replicas: Option<Replicas>,
) -> Result<Vec<Object>, Failure> {
    let path = r#type.path(namespace);
    let selector = crate::any_kind::encode(selector);
    let malformed = |error| Failure::new(502, "BadGateway", format!("cannot decode the response to {path}: {error}"));

    let mut objects = Vec::new();
    let mut token = String::new();
    loop {
        let page = api.bytes(&format!("{path}?limit={PAGE}&fieldSelector={selector}&continue={token}"), JSON).await?;
        let (items, next_token) = decode_page(r#type, &page, &mut replicas).map_err(malformed)?;
        objects.extend(items);
        if next_token.is_empty() {
            return Ok(objects);
        }
        token = crate::any_kind::encode(&next_token);
    }
}

/// The finding for an object of any kind.
fn diagnose(world: &World, subject: &Subject, object: &Object) -> Finding {
    match object {
        Object::Undecodable(_, error) => cluster::undecodable(subject, error),
        Object::Pod(pod) => pod::diagnose(world, pod),
        Object::Namespace(namespace) => cluster::namespace(world, namespace),
        Object::PersistentVolumeClaim(claim) => storage::claim(world, claim),
        Object::Other(other) if helm::explains(subject, other) => helm::diagnose(world, subject, other),
        _ if fields::is_deleted(object.metadata()) => cluster::deletion(world, subject, object.metadata()),
        Object::Node(node) => cluster::node_with_network(world, node),
        Object::Service(service) => service::diagnose(world, service),
        Object::Ingress(ingress) => ingress::diagnose(world, ingress),
        Object::Deployment(deployment) => workload::deployment(world, deployment),
        Object::ReplicaSet(set) => workload::replicas(world, subject, &Set::replica_set(set)),
        Object::StatefulSet(set) => workload::replicas(world, subject, &Set::stateful_set(set)),
        Object::DaemonSet(set) => workload::replicas(world, subject, &Set::daemon_set(set)),
        Object::ReplicationController(set) => workload::replicas(world, subject, &Set::replication_controller(set)),
        Object::Job(job) => workload::job(world, job),
        Object::CronJob(cron_job) => workload::cron_job(world, cron_job),
        Object::ApiService(service) => cluster::api_service(world, service),
        Object::Other(other) if own_kinds::TYPES.contains(&&subject.r#type) => own_kinds::diagnose(subject, other),
        Object::Other(other) if subject.r#type == acme::CERTIFICATES => acme::diagnose(subject, other),
        Object::Other(other) if subject.r#type.group() == ::ingress::translation::gateway::GROUP => {
            gateway::diagnose(world, subject, other)
        }
        Object::Other(other) => cluster::conditions(subject, &other.status),
        Object::Event(_)
        | Object::Secret(_)
        | Object::EndpointSlice(_)
        | Object::IngressClass(_)
        | Object::NetworkPolicy(_)
        | Object::StorageClass(_) => cluster::conditions(subject, &Value::Null),
    }
}

/// The same for one that another refers to. `None` if it cannot be read.
fn follow(world: &World, subject: &Subject, missing: impl FnOnce() -> (Cause, String)) -> Option<Finding> {
    match world.get(subject) {
        Found::Object(object) => Some(diagnose(world, subject, object)),
        Found::Missing => {
            let (cause, fix) = missing();
            Some(Finding::new(subject, cause, "does not exist").fix(fix))
        }
        Found::Unknown => None,
    }
}

impl Explanation {
    fn of(world: &World, subject: &Subject, object: &Object) -> Self {
        let root = annotations::add_mistakes(diagnose(world, subject, object), object);
        let mut skipped = world.undecodable();
        skipped.retain(|it, _| root.leaves().iter().all(|leaf| leaf.object != *it));
        let root = skipped.into_iter().take(UNDECODABLE_MAX).fold(root, |root, (it, error)| {
            root.detail(format!("this may be incomplete: {} cannot be decoded: {error}", it.describe()))
        });
        Self { healthy: root.is_healthy(), root, unreadable: world.unreadable() }
    }

    fn render(&self) -> String {
        let mut lines = Vec::new();
        self.root.render(None, "", "", &mut lines);
        for_terminal(lines, &self.unreadable)
    }
}

fn for_terminal(mut lines: Vec<String>, unreadable: &[String]) -> String {
    if !unreadable.is_empty() {
        lines.push(format!("This may be incomplete: you may not read {}.", unreadable.join(", ")));
    }
    lines.iter().map(|line| printable(line.trim_end())).collect::<Vec<_>>().join("\n")
}
