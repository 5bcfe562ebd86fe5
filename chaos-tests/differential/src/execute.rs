//! Runs a case on one server, and leaves the server as it was.

use std::{collections::BTreeSet, sync::LazyLock, time::Duration};

use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    case::{Body, Case, SUBJECT, Step},
    catalog::{items, text},
    error::Result,
    http::Response,
    normalize::normalize,
    server::{Pace, Server, pause},
    users::{self, ADMINISTRATOR},
    world,
};

/// The placeholder for the UID of the case's subject.
const SUBJECT_UID: &str = "<uid subject>";

const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// How long a patient run lets the servers' caches follow a write.
const CACHE_DELAY: Duration = Duration::from_millis(60);

static AUTHORIZER_REFUSAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?s-u)User .* cannot\s+\S*\s+(resource|path)"#).expect("the pattern is valid"));

static NO_SUCH_ROUTE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^404 page not found|could not find the requested\s+resource|^$").expect("the pattern is valid")
});

/// How far a request got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Verdict {
    /// It was not authenticated or authorized, was refused before that, or has no route.
    Denied,
    /// It was authorized, and then refused. The response may reveal whether an object exists.
    Refused,
    Allowed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    pub(crate) code: u16,
    pub(crate) content: Content,
    /// The subject after a write, or null.
    pub(crate) stored: Value,
    #[serde(skip)]
    pub(crate) change: Change,
}

/// How the object in a response differs from the one before the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Change {
    None,
    /// Only in what a garbage collector writes.
    OwnersOrFinalizers,
    #[default]
    Other,
}

/// What a response says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Content {
    /// The causes of a refusal.
    Causes(Vec<String>),
    Object(Value),
    /// The objects of a list, table or watch that belong to the world or the case, as `NAMESPACE/NAME`.
    Names(BTreeSet<String>),
    /// Anything else, such as protobuf or the Status of a deletion.
    Opaque,
}

/// Returns the outcome of each step, up to the one that deletes the subject.
pub(crate) fn run(server: &mut Server, case: &Case, pace: Pace) -> Result<Vec<Outcome>> {
    let mut run = Run::start(server, case, pace)?;
    let mut outcomes = Vec::new();
    for step in &case.steps {
        let (_, outcome) = run.step(step)?;
        outcomes.push(outcome);
        // Without controllers, Kubernetes does not free what the subject was charged.
        if run.is_subject_deleted {
            break;
        }
    }
    run.clean_up()?;
    Ok(outcomes)
}

/// A case in progress.
pub(crate) struct Run<'a> {
    server: &'a mut Server,
    case: &'a Case,
    pace: Pace,
    /// The paths of the objects that have been created.
    created: BTreeSet<String>,
    /// Whether the servers' caches may still be catching up with the last request.
    has_written: bool,
    is_subject_deleted: bool,
    /// The subject as it was last read.
    subject: Value,
}

impl<'a> Run<'a> {
    pub(crate) fn start(server: &'a mut Server, case: &'a Case, pace: Pace) -> Result<Self> {
        if case.subject.contains("/namespaces/limited/") {
            world::reset_quota(server)?;
        }
        server.uids.remove(SUBJECT_UID);
        let created = BTreeSet::new();
        Ok(Self { server, case, pace, created, has_written: true, is_subject_deleted: false, subject: Value::Null })
    }

    pub(crate) fn step(&mut self, step: &Step) -> Result<(Response, Outcome)> {
        if self.pace == Pace::Patient && self.has_written {
            pause(CACHE_DELAY);
        }
        let response = self.server.send(step, self.pace)?;
        let verdict = verdict_of(self.server, step, &response)?;
        self.has_written = step.is_write() && verdict == Verdict::Allowed && !step.dry_run;
        if self.has_written && response.code == 201 {
            self.created.extend(created_path(self.case, step, &response));
        }

        // A write that was refused or was a dry run must have stored nothing, so the subject is read after those too.
        let is_read = step.is_write() && verdict != Verdict::Denied;
        let stored = if is_read { self.read_subject()? } else { Value::Null };
        let content = content_of(self.server, step, &response);
        let change = if let Content::Object(object) = &content { self.change_to(object) } else { Change::Other };
        if is_read {
            self.subject = stored.clone();
        }

        let outcome = Outcome { verdict, code: response.code, content, stored, change };
        Ok((response, outcome))
    }

    fn change_to(&self, object: &Value) -> Change {
        let stripped = |object: &Value| {
            let mut object = object.clone();
            if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                metadata.retain(|field, _| field != "ownerReferences" && field != "finalizers");
            }
            object
        };

        let earlier = || self.server.world.iter().chain([&self.subject]);
        let is_namesake = |earlier: &&Value| earlier["metadata"]["name"] == object["metadata"]["name"];
        if earlier().any(|earlier| earlier == object) {
            Change::None
        } else if earlier().filter(is_namesake).any(|earlier| stripped(earlier) == stripped(object)) {
            Change::OwnersOrFinalizers
        } else {
            Change::Other
        }
    }

    fn read_subject(&mut self) -> Result<Value> {
        let path = &self.case.subject;
        let mut subject = None;
        self.server.wait_until(&format!("the cleanup of {path}"), |server| {
            subject = server.get(path)?;
            Ok(!subject.as_ref().is_some_and(is_being_cleaned_up))
        })?;

        let Some(subject) = subject else {
            self.is_subject_deleted = self.created.contains(&self.case.subject);
            return Ok(Value::Null);
        };
        self.server.uids.insert(SUBJECT_UID.to_owned(), text(&subject["metadata"]["uid"]).to_owned());
        self.created.insert(self.case.subject.clone());
        Ok(normalize(subject, &self.server.uids))
    }

    pub(crate) fn clean_up(self) -> Result<()> {
        for path in &self.created {
            let subject = format!("the removal of {path} after the case {}", json!(self.case));
            self.server.wait_until(&subject, |server| remove(server, path))?;
        }
        Ok(())
    }
}

fn verdict_of(server: &mut Server, step: &Step, response: &Response) -> Result<Verdict> {
    if response.is_success() {
        return Ok(Verdict::Allowed);
    }
    if response.code == 403 {
        let is_authorizer = response.body.is_empty() || AUTHORIZER_REFUSAL.is_match(&response.body);
        return Ok(if is_authorizer { Verdict::Denied } else { Verdict::Refused });
    }
    if matches!(response.code, 401 | 405) || response.code == 404 && NO_SUCH_ROUTE.is_match(&response.body) {
        return Ok(Verdict::Denied);
    }
    if matches!(response.code, 409 | 422) {
        return Ok(Verdict::Refused);
    }

    // A refusal that a user without rights gets too reveals nothing. It may come before or after impersonation.
    let mut probe = Step { user: users::NOBODY.to_owned(), ..step.clone() };
    if server.send(&probe, Pace::Fast)?.code == response.code {
        return Ok(Verdict::Denied);
    }
    probe.headers.retain(|(name, _)| !name.starts_with("Impersonate-"));
    let is_for_everyone = probe.headers != step.headers && server.send(&probe, Pace::Fast)?.code == response.code;
    Ok(if is_for_everyone { Verdict::Denied } else { Verdict::Refused })
}

fn content_of(server: &Server, step: &Step, response: &Response) -> Content {
    if !response.is_success() {
        return Content::Causes(causes(response));
    }

    // A watch's response is a series of documents.
    let mut documents =
        Vec::from_iter(serde_json::Deserializer::from_str(&response.text()).into_iter::<Value>().flatten());
    let is_collection = |document: &Value| document.get("items").or(document.get("rows")).is_some();
    if step.may_be_watch() || documents.iter().any(is_collection) {
        let mut names = BTreeSet::new();
        documents.iter().for_each(|document| collect_names(document, &mut names));
        return Content::Names(names);
    }

    // Other documents, such as those of discovery, describe the server.
    match documents.pop() {
        Some(object) if object["metadata"].is_object() && object["kind"] != "Status" => {
            Content::Object(normalize(object, &server.uids))
        }
        _ => Content::Opaque,
    }
}

fn causes(response: &Response) -> Vec<String> {
    let status = response.json();
    let causes = items(&status["details"]["causes"]).iter();
    let causes = Vec::from_iter(causes.map(|cause| format!("{}: {}", text(&cause["field"]), text(&cause["message"]))));
    if !causes.is_empty() {
        return causes;
    }
    vec![status["message"].as_str().map_or_else(|| response.text().into_owned(), str::to_owned)]
}

/// Each server also has objects of its own, such as its default roles, which are left out.
fn collect_names(document: &Value, names: &mut BTreeSet<String>) {
    let name = text(&document["metadata"]["name"]);
    let namespace = text(&document["metadata"]["namespace"]);
    let is_in_world = |object: &Value| {
        object["metadata"]["name"] == name && object["metadata"]["namespace"] == document["metadata"]["namespace"]
    };
    if name == SUBJECT || world::OBJECTS.iter().any(is_in_world) && name != "default" {
        names.insert(format!("{namespace}/{name}"));
    }

    for member in items(&document["items"]).iter().chain(items(&document["rows"])).chain(document.get("object")) {
        collect_names(member, names);
    }
}

/// The path of an object that a step has created in the subject's collection, perhaps under another name.
fn created_path(case: &Case, step: &Step, response: &Response) -> Option<String> {
    let (collection, _) = case.subject.rsplit_once('/')?;
    let created = response.json();
    let name = created["metadata"]["name"].as_str().filter(|_| step.path == collection)?;
    let escaped: String = name.bytes().map(|byte| format!("%{byte:02X}")).collect();
    (!case.subject.ends_with(&format!("/{name}"))).then(|| format!("{collection}/{escaped}"))
}

/// The API server itself finalizes a CustomResourceDefinition, a moment after its deletion.
fn is_being_cleaned_up(object: &Value) -> bool {
    let metadata = &object["metadata"];
    let has_finalizer = items(&metadata["finalizers"]).iter().any(|name| name == CLEANUP_FINALIZER);
    object["kind"] == "CustomResourceDefinition" && metadata["deletionTimestamp"].is_string() && has_finalizer
}

/// Takes one step towards an object's removal, and returns whether it is gone.
fn remove(server: &mut Server, path: &str) -> Result<bool> {
    let mut delete = Step::new(ADMINISTRATOR, "DELETE", path);
    delete.query = vec!["gracePeriodSeconds=0".to_owned(), "propagationPolicy=Background".to_owned()];
    server.send(&delete, Pace::Fast)?;
    let Some(mut object) = server.get(path)? else { return Ok(true) };

    let kept = Vec::from_iter(is_being_cleaned_up(&object).then_some(CLEANUP_FINALIZER));
    let patch = Body::MergePatch(json!({ "metadata": { "finalizers": kept } }));
    server.send(&Step::new(ADMINISTRATOR, "PATCH", path).with_body(patch), Pace::Fast)?;

    if object["kind"] == "Namespace" {
        object["spec"] = json!({});
        object["metadata"]["finalizers"] = Value::Null;
        object["metadata"]["resourceVersion"] = Value::Null;
        let finalize = Step::new(ADMINISTRATOR, "PUT", &format!("{path}/finalize"));
        server.send(&finalize.with_body(Body::Object(object)), Pace::Fast)?;
    }
    Ok(server.get(path)?.is_none())
}
