//! `kontiki why`: the chain of causes from a symptom down to the thing to fix.
//!
//! **The analysis is pure.** It looks objects up in a [`World`], which notes those that it lacks; they are fetched, and the
//! analysis runs again until nothing is lacking.

use anyhow::Result;
use futures_util::{StreamExt as _, stream};
use kontiki_host::text::printable;
use serde::Serialize;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::{
    any_kind::{Api, Failure, JSON, Subject, items, text},
    args::{Format, ObjectArgs},
};

mod cluster;
mod finding;
mod ingress;
mod overview;
mod pod;
mod scheduling;
mod service;
mod storage;
#[cfg(test)]
mod tests;
mod workload;
mod world;

use finding::{Cause, Finding};
use world::{Found, Query, Reply, World};

/// Each round goes at least one step further down the chain.
const ROUNDS_MAX: usize = 24;
const REQUESTS_AT_ONCE: usize = 8;
const PAGE: usize = 500;
const LOG_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// The output of `-o json`.
#[derive(Serialize)]
pub(crate) struct Explanation {
    healthy: bool,
    root: Finding,
    /// The resources that the user may not read, so that the explanation may be incomplete.
    unreadable: Vec<String>,
}

/// Prints the explanation. False if the object is not healthy.
pub async fn run(args: &ObjectArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    let stop = CancellationToken::new();
    let _stop_probing = stop.clone().drop_guard();
    let api = Api::connect(&args.target, stop).await?;
    let explanation = explain(&api, &api.subject_of(args).await?).await?;
    match args.output {
        Format::Json => say(&terminal_json(&explanation)?),
        Format::Text => say(&explanation.render()),
    }
    Ok(explanation.healthy)
}

/// Indented JSON without the control characters that JSON allows in strings.
pub(crate) fn terminal_json(value: &impl Serialize) -> Result<String> {
    let escape =
        |it: char| if it.is_control() && it != '\n' { format!("\\u{:04x}", u32::from(it)) } else { it.to_string() };
    Ok(serde_json::to_string_pretty(value)?.chars().map(escape).collect())
}

pub(crate) async fn explain(api: &Api, subject: &Subject) -> Result<Explanation, Failure> {
    let object = api.get(&subject.path(), JSON).await.map_err(|failure| match failure.code {
        404 => Failure {
            message: format!("{} does not exist; `kontiki history` shows whether it was deleted", subject.describe()),
            ..failure
        },
        _ => failure,
    })?;
    solve(api, World::new(api::clock::now(), true), |world| Explanation::of(world, subject, &object)).await
}

/// Everything that is broken in a namespace, or in all if that is empty.
pub(crate) async fn problems(api: &Api, namespace: &str) -> Result<overview::Problems, Failure> {
    solve(api, World::new(api::clock::now(), false), |world| overview::problems(world, namespace)).await
}

async fn solve<T>(api: &Api, mut world: World, analyse: impl Fn(&World) -> T) -> Result<T, Failure> {
    for _ in 0..ROUNDS_MAX {
        let result = tokio::task::block_in_place(|| analyse(&world));
        let lacking = world.take_lacking();
        if lacking.is_empty() {
            return Ok(result);
        }
        let mut replies = stream::iter(lacking).map(|query| fetch(api, query)).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some((query, reply)) = replies.next().await {
            world.insert(query, reply?);
        }
    }
    Ok(analyse(&world))
}

async fn fetch(api: &Api, query: Query) -> (Query, Result<Reply, Failure>) {
    let reply = match &query {
        Query::Types => api.catalog().await.map(Reply::Types),
        Query::Get(subject) => api.get(&subject.path(), JSON).await.map(|object| Reply::objects(vec![object])),
        Query::List(r#type, namespace, selector) => {
            list(api, &r#type.path(namespace), selector).await.map(Reply::objects)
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

async fn list(api: &Api, path: &str, selector: &str) -> Result<Vec<Value>, Failure> {
    let (mut objects, mut token) = (Vec::new(), String::new());
    loop {
        let (selector, next) = (crate::any_kind::encode(selector), crate::any_kind::encode(&token));
        let mut page = api.get(&format!("{path}?limit={PAGE}&fieldSelector={selector}&continue={next}"), JSON).await?;
        token = text(&page["metadata"]["continue"]).to_owned();
        let has_pods = page["kind"] == "PodList";
        if let Some(items) = page.get_mut("items").and_then(Value::as_array_mut) {
            objects.extend(items.drain(..).map(|object| world::trim(object, has_pods)));
        }
        if token.is_empty() {
            return Ok(objects);
        }
    }
}

/// The finding for an object of any kind.
fn diagnose(world: &World, subject: &Subject, object: &Value) -> Finding {
    let is_deleted = object["metadata"]["deletionTimestamp"].is_string();
    match (subject.r#type.group(), &*subject.r#type.kind) {
        ("", "Pod") => pod::diagnose(world, object),
        ("", "Namespace") => cluster::namespace(world, object),
        ("", "PersistentVolumeClaim") => storage::claim(world, object),
        _ if is_deleted => cluster::deletion(world, subject, object),
        ("", "Node") => cluster::node(object),
        ("", "Service") => service::diagnose(world, object),
        ("networking.k8s.io", "Ingress") => ingress::diagnose(world, object),
        ("apps", "Deployment") => workload::deployment(world, object),
        ("apps", "ReplicaSet" | "StatefulSet" | "DaemonSet") | ("", "ReplicationController") => {
            workload::replicas(world, subject, object)
        }
        ("batch", "Job") => workload::job(world, object),
        ("batch", "CronJob") => workload::cron_job(world, object),
        ("apiregistration.k8s.io", "APIService") => cluster::api_service(world, object),
        _ => cluster::conditions(subject, object),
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

/// A condition of an object; null if it has none of this type.
fn condition<'a>(object: &'a Value, r#type: &str) -> &'a Value {
    items(&object["status"]["conditions"]).iter().find(|it| it["type"] == r#type).unwrap_or(&Value::Null)
}

fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

/// A map as `a=b,c=d`.
fn pairs(map: &Value) -> String {
    let pairs = map.as_object().into_iter().flatten().map(|(key, value)| format!("{key}={}", text(value)));
    pairs.collect::<Vec<_>>().join(",")
}

impl Explanation {
    fn of(world: &World, subject: &Subject, object: &Value) -> Self {
        let root = diagnose(world, subject, object);
        Self { healthy: root.is_healthy(), root, unreadable: world.unreadable() }
    }

    fn render(&self) -> String {
        let mut lines = Vec::new();
        self.root.render(None, "", "", &mut lines);
        if !self.unreadable.is_empty() {
            lines.push(format!("This may be incomplete: you may not read {}.", self.unreadable.join(", ")));
        }
        lines.iter().map(|line| printable(line.trim_end())).collect::<Vec<_>>().join("\n")
    }
}
