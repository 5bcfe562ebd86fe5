//! The objects that have been fetched for one analysis, and those that it still lacks.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{number, pod};
use crate::any_kind::{Catalog, Subject, Type, encode, items, name, namespace, text};

pub(super) static PODS: Type = Type::new("v1", "Pod", "pods", true);
pub(super) static NODES: Type = Type::new("v1", "Node", "nodes", false);
pub(super) static NAMESPACES: Type = Type::new("v1", "Namespace", "namespaces", false);
pub(super) static EVENTS: Type = Type::new("v1", "Event", "events", true);
pub(super) static SERVICES: Type = Type::new("v1", "Service", "services", true);
pub(super) static SECRETS: Type = Type::new("v1", "Secret", "secrets", true);
pub(super) static CONFIG_MAPS: Type = Type::new("v1", "ConfigMap", "configmaps", true);
pub(super) static QUOTAS: Type = Type::new("v1", "ResourceQuota", "resourcequotas", true);
pub(super) static CLAIMS: Type = Type::new("v1", "PersistentVolumeClaim", "persistentvolumeclaims", true);
pub(super) static DEPLOYMENTS: Type = Type::new("apps/v1", "Deployment", "deployments", true);
pub(super) static REPLICA_SETS: Type = Type::new("apps/v1", "ReplicaSet", "replicasets", true);
pub(super) static STATEFUL_SETS: Type = Type::new("apps/v1", "StatefulSet", "statefulsets", true);
pub(super) static DAEMON_SETS: Type = Type::new("apps/v1", "DaemonSet", "daemonsets", true);
pub(super) static JOBS: Type = Type::new("batch/v1", "Job", "jobs", true);
pub(super) static CRON_JOBS: Type = Type::new("batch/v1", "CronJob", "cronjobs", true);
pub(super) static SLICES: Type = Type::new("discovery.k8s.io/v1", "EndpointSlice", "endpointslices", true);
pub(super) static INGRESSES: Type = Type::new("networking.k8s.io/v1", "Ingress", "ingresses", true);
pub(super) static INGRESS_CLASSES: Type = Type::new("networking.k8s.io/v1", "IngressClass", "ingressclasses", false);
pub(super) static POLICIES: Type = Type::new("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies", true);
pub(super) static STORAGE_CLASSES: Type = Type::new("storage.k8s.io/v1", "StorageClass", "storageclasses", false);
pub(super) static API_SERVICES: Type = Type::new("apiregistration.k8s.io/v1", "APIService", "apiservices", false);

pub(super) const WARNINGS: &str = "type=Warning";
const LOG_LINES: usize = 5;

/// A request to the API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    Types,
    Get(Subject),
    /// In a namespace or, if that is empty, in all; with a field selector.
    List(Type, String, &'static str),
    /// By its path.
    Log(String),
}

pub(super) enum Reply {
    Types(Catalog),
    /// Sorted by namespace and name, and their positions by the UIDs that they are about: an owner's, or an event's subject's.
    Objects(Vec<Value>, BTreeMap<String, Vec<usize>>),
    Log(String),
    Forbidden,
}

impl Reply {
    pub(super) fn objects(mut objects: Vec<Value>) -> Self {
        objects.sort_by(|a, b| (namespace(a), name(a)).cmp(&(namespace(b), name(b))));
        let mut index: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (at, object) in objects.iter().enumerate() {
            let references = items(&object["metadata"]["ownerReferences"]).iter().chain(object.get("involvedObject"));
            for reference in references {
                index.entry(text(&reference["uid"]).to_owned()).or_default().push(at);
            }
        }
        Self::Objects(objects, index)
    }
}

/// The result of looking for one object.
#[derive(Clone, Copy)]
pub(super) enum Found<'a> {
    Object(&'a Value),
    Missing,
    /// Not fetched yet, or forbidden.
    Unknown,
}

impl<'a> Found<'a> {
    pub(super) fn object(self) -> Option<&'a Value> {
        if let Self::Object(object) = self { Some(object) } else { None }
    }
}

pub(super) struct World {
    now: Timestamp,
    /// Logs and Secrets may be read. The overview, which runs every few seconds, does without.
    pub(super) is_thorough: bool,
    replies: BTreeMap<Query, Reply>,
    lacking: Mutex<BTreeSet<Query>>,
}

impl World {
    pub(super) fn new(now: Timestamp, is_thorough: bool) -> Self {
        Self { now, is_thorough, replies: BTreeMap::new(), lacking: Mutex::default() }
    }

    pub(super) fn insert(&mut self, query: Query, reply: Reply) {
        self.replies.insert(query, reply);
    }

    pub(super) fn take_lacking(&mut self) -> BTreeSet<Query> {
        std::mem::take(self.lacking.get_mut())
    }

    /// The resources for which a request was forbidden.
    pub(super) fn unreadable(&self) -> Vec<String> {
        let forbidden = self.replies.iter().filter(|(_, reply)| matches!(reply, Reply::Forbidden));
        let names = forbidden.filter_map(|(query, _)| match query {
            Query::Get(Subject { r#type, .. }) | Query::List(r#type, ..) => Some(r#type.resource.to_string()),
            Query::Types | Query::Log(_) => None,
        });
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Seconds since a time; 0 if it is none.
    pub(super) fn age(&self, time: &Value) -> i64 {
        api::time::parse(text(time)).map_or(0, |time| self.now.as_second() - time.as_second())
    }

    fn ask(&self, query: Query) -> Option<&Reply> {
        let reply = self.replies.get(&query);
        if reply.is_none() {
            self.lacking.lock().insert(query);
        }
        reply
    }

    /// A list that has been fetched and covers the namespace.
    fn covering(&self, r#type: &Type, namespace: &str, selector: &'static str) -> Option<&Reply> {
        let fetched = |namespace: &str| self.replies.get(&Query::List(r#type.clone(), namespace.to_owned(), selector));
        ["", namespace].into_iter().filter_map(fetched).find(|reply| matches!(reply, Reply::Objects(..)))
    }

    fn listed(&self, r#type: &Type, namespace: &str, selector: &'static str) -> Option<&Reply> {
        let namespace = if r#type.namespaced { namespace } else { "" };
        let query = || Query::List(r#type.clone(), namespace.to_owned(), selector);
        self.covering(r#type, namespace, selector).or_else(|| self.ask(query()))
    }

    /// The objects of a namespace, or of all if that is empty. `None` if they are unknown.
    pub(super) fn list(&self, r#type: &Type, within: &str) -> Option<&[Value]> {
        let Reply::Objects(all, _) = self.listed(r#type, within, "")? else { return None };
        if within.is_empty() || !r#type.namespaced {
            return Some(all);
        }
        Some(&all[all.partition_point(|it| namespace(it) < within)..all.partition_point(|it| namespace(it) <= within)])
    }

    fn about(&self, r#type: &Type, object: &Value, selector: &'static str) -> Option<Vec<&Value>> {
        let Reply::Objects(all, index) = self.listed(r#type, namespace(object), selector)? else { return None };
        Some(index.get(text(&object["metadata"]["uid"])).into_iter().flatten().map(|at| &all[*at]).collect())
    }

    pub(super) fn owned_by(&self, owner: &Value, r#type: &Type) -> Option<Vec<&Value>> {
        self.about(r#type, owner, "")
    }

    /// The events of an object that a field selector admits, newest first.
    pub(super) fn events(&self, object: &Value, selector: &'static str) -> Vec<&Value> {
        let mut events = self.about(&EVENTS, object, selector).unwrap_or_default();
        events.reverse();
        events.sort_by_key(|event| self.event_age(event));
        events
    }

    /// Seconds since it last happened.
    pub(super) fn event_age(&self, event: &Value) -> i64 {
        let times = [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
        times.into_iter().find(|time| time.is_string()).map_or(0, |time| self.age(time))
    }

    pub(super) fn get(&self, subject: &Subject) -> Found<'_> {
        let listed = self.covering(&subject.r#type, &subject.namespace, "");
        let Some(Reply::Objects(all, _)) = listed.or_else(|| self.ask(Query::Get(subject.clone()))) else {
            return Found::Unknown;
        };
        let wanted = (subject.namespace.as_str(), subject.name.as_str());
        all.binary_search_by(|it| (namespace(it), name(it)).cmp(&wanted))
            .map_or(Found::Missing, |at| Found::Object(&all[at]))
    }

    pub(super) fn find_type(&self, name: &str) -> Option<&Type> {
        if let Reply::Types(catalog) = self.ask(Query::Types)? { catalog.find(name) } else { None }
    }

    /// The last lines of a container's current or previous run.
    pub(super) fn log(&self, pod: &Value, container: &str, previous: bool) -> Vec<&str> {
        let options =
            format!("container={}&previous={previous}&tailLines={LOG_LINES}&limitBytes=65536", encode(container));
        let query = Query::Log(format!("{}/log?{options}", subject(&PODS, pod).path()));
        match self.is_thorough.then(|| self.ask(query)).flatten() {
            Some(Reply::Log(log)) => log.lines().filter(|line| !line.trim().is_empty()).take(LOG_LINES).collect(),
            _ => Vec::new(),
        }
    }
}

pub(super) fn subject(r#type: &Type, object: &Value) -> Subject {
    Subject::new(r#type, namespace(object), name(object))
}

/// Drops what no analysis reads. Of a pod that is fine, that is nearly everything.
pub(super) fn trim(mut object: Value, is_pod: bool) -> Value {
    let is_fine = is_pod
        && pod::is_ready(&object)
        && pod::containers(&object).all(|(_, status)| number(&status["restartCount"]) == 0);
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| field != "managedFields" && !(is_fine && field == "annotations"));
    }
    if !is_fine {
        return object;
    }
    let ports: Vec<&Value> = pod::containers(&object).flat_map(|(container, _)| items(&container["ports"])).collect();
    json!({
        "metadata": object["metadata"],
        "spec": {"nodeName": object["spec"]["nodeName"], "containers": [{"ports": ports}], "volumes": object["spec"]["volumes"]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}
