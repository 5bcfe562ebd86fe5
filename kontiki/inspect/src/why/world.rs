//! The objects that have been fetched for one analysis, and those that it still lacks.

use std::collections::{BTreeMap, BTreeSet};

use api::annotations::mentions_kontiki;
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{Container, Event, Pod, PodCondition, PodSpec, PodStatus},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
};
use parking_lot::Mutex;

use super::{
    fields::{OrEmpty as _, name, namespace},
    object::{Kind, Object, subject},
    pod,
};
use crate::any_kind::{Catalog, Subject, Type, encode};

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
    Objects(Vec<Object>, BTreeMap<String, Vec<usize>>),
    Log(String),
    Forbidden,
}

impl Reply {
    pub(super) fn objects(mut objects: Vec<Object>) -> Self {
        objects.sort_by(|a, b| key(a).cmp(&key(b)));
        let mut index: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (at, object) in objects.iter().enumerate() {
            let owners = object.metadata().owner_references.or_empty().iter().map(|owner| owner.uid.as_str());
            for uid in owners.chain(Event::of(object).map(|event| event.involved_object.uid.or_empty())) {
                index.entry(uid.to_owned()).or_default().push(at);
            }
        }
        Self::Objects(objects, index)
    }
}

fn key(object: &Object) -> (&str, &str) {
    (namespace(object.metadata()), name(object.metadata()))
}

/// The result of looking for one object.
#[derive(Clone, Copy)]
pub(super) enum Found<'a> {
    Object(&'a Object),
    Missing,
    /// Not fetched yet, or forbidden.
    Unknown,
}

impl<'a> Found<'a> {
    /// `None` also if it cannot be decoded.
    pub(super) fn typed<K: Kind>(self) -> Option<&'a K> {
        if let Self::Object(object) = self { K::of(object) } else { None }
    }
}

pub(super) struct World {
    now: Timestamp,
    /// Logs and Secrets may be read. The overview, which runs every few seconds, does without.
    pub(super) is_thorough: bool,
    replies: BTreeMap<Query, Reply>,
    lacking: Mutex<BTreeSet<Query>>,
    /// The types that the analysis can do without, so that a refusal to list them is not worth a mention.
    optional: Mutex<BTreeSet<Type>>,
}

impl World {
    pub(super) fn new(now: Timestamp, is_thorough: bool) -> Self {
        Self { now, is_thorough, replies: BTreeMap::new(), lacking: Mutex::default(), optional: Mutex::default() }
    }

    pub(super) fn insert(&mut self, query: Query, reply: Reply) {
        self.replies.insert(query, reply);
    }

    pub(super) fn take_lacking(&mut self) -> BTreeSet<Query> {
        std::mem::take(self.lacking.get_mut())
    }

    /// The type and the namespace of each forbidden request, except for the types that the analysis can do without.
    pub(super) fn forbidden(&self) -> impl Iterator<Item = (&Type, &str)> {
        let forbidden = self.replies.iter().filter(|(_, reply)| matches!(reply, Reply::Forbidden));
        forbidden.filter_map(|(query, _)| match query {
            Query::List(r#type, ..) if self.optional.lock().contains(r#type) => None,
            Query::Get(Subject { r#type, namespace, .. }) | Query::List(r#type, namespace, _) => {
                Some((r#type, namespace.as_str()))
            }
            Query::Types | Query::Log(_) => None,
        })
    }

    /// The names of their resources.
    pub(super) fn unreadable(&self) -> Vec<String> {
        BTreeSet::from_iter(self.forbidden().map(|(r#type, _)| r#type.resource.to_string())).into_iter().collect()
    }

    /// The fetched objects that cannot be decoded, each with the error. Typed lookups leave them out.
    pub(super) fn undecodable(&self) -> BTreeMap<Subject, &str> {
        let mut found = BTreeMap::new();
        for (query, reply) in &self.replies {
            let (Query::Get(Subject { r#type, .. }) | Query::List(r#type, ..)) = query else { continue };
            let Reply::Objects(objects, _) = reply else { continue };
            for object in objects {
                if let Object::Undecodable(_, error) = object {
                    found.insert(object.subject(r#type), error.as_str());
                }
            }
        }
        found
    }

    /// Seconds since a time; 0 if it is none.
    pub(super) fn age(&self, time: &Option<Time>) -> i64 {
        time.as_ref().map_or(0, |time| self.now.as_second() - time.0.as_second())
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
    pub(super) fn objects(&self, r#type: &Type, within: &str) -> Option<&[Object]> {
        let Reply::Objects(all, _) = self.listed(r#type, within, "")? else { return None };
        if within.is_empty() || !r#type.namespaced {
            return Some(all);
        }
        Some(&all[all.partition_point(|it| key(it).0 < within)..all.partition_point(|it| key(it).0 <= within)])
    }

    /// The same for a type that most tenants may not list. It is left out of [`Self::unreadable`].
    pub(super) fn optional_objects(&self, r#type: &Type, within: &str) -> Option<&[Object]> {
        self.optional.lock().insert(r#type.clone());
        self.objects(r#type, within)
    }

    /// The same for one of the typed kinds.
    pub(super) fn list<K: Kind>(&self, within: &str) -> Option<Vec<&K>> {
        Some(self.objects(K::r#type(), within)?.iter().filter_map(K::of).collect())
    }

    fn about<K: Kind>(&self, object: &ObjectMeta, selector: &'static str) -> Option<Vec<&K>> {
        let Reply::Objects(all, index) = self.listed(K::r#type(), namespace(object), selector)? else { return None };
        Some(index.get(object.uid.or_empty()).into_iter().flatten().filter_map(|at| K::of(&all[*at])).collect())
    }

    pub(super) fn owned_by<K: Kind>(&self, owner: &ObjectMeta) -> Option<Vec<&K>> {
        self.about(owner, "")
    }

    /// The events of an object that a field selector admits, newest first.
    pub(super) fn events(&self, object: &ObjectMeta, selector: &'static str) -> Vec<&Event> {
        // A mirror pod's events are about its static pod.
        let static_uid = client::storage::annotation(object, apimachinery::facts::pod::MIRROR);
        let mirrored = static_uid.map(|uid| ObjectMeta { uid: Some(uid.to_owned()), ..object.clone() });
        let mut events = self.about::<Event>(mirrored.as_ref().unwrap_or(object), selector).unwrap_or_default();
        events.reverse();
        events.sort_by_key(|event| self.event_age(event));
        events
    }

    /// Seconds since it last happened.
    pub(super) fn event_age(&self, event: &Event) -> i64 {
        let repeated = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|it| it.0);
        let last = repeated.or(event.last_timestamp.as_ref().map(|it| it.0));
        self.age(&last.or(event.event_time.as_ref().map(|it| it.0)).map(Time))
    }

    pub(super) fn get(&self, subject: &Subject) -> Found<'_> {
        let listed = self.covering(&subject.r#type, &subject.namespace, "");
        let Some(Reply::Objects(all, _)) = listed.or_else(|| self.ask(Query::Get(subject.clone()))) else {
            return Found::Unknown;
        };
        let wanted = (subject.namespace.as_str(), subject.name.as_str());
        all.binary_search_by(|it| key(it).cmp(&wanted)).map_or(Found::Missing, |at| Found::Object(&all[at]))
    }

    pub(super) fn find_type(&self, name: &str) -> Option<&Type> {
        if let Reply::Types(catalog) = self.ask(Query::Types)? { catalog.find(name) } else { None }
    }

    /// The last lines of a container's current or previous run.
    pub(super) fn log(&self, pod: &Pod, container: &str, previous: bool) -> Vec<&str> {
        let options =
            format!("container={}&previous={previous}&tailLines={LOG_LINES}&limitBytes=65536", encode(container));
        let query = Query::Log(format!("{}/log?{options}", subject(pod).path()));
        match self.is_thorough.then(|| self.ask(query)).flatten() {
            Some(Reply::Log(log)) => log.lines().filter(|line| !line.trim().is_empty()).take(LOG_LINES).collect(),
            _ => Vec::new(),
        }
    }
}

/// Drops what no analysis reads. Of a pod that is fine, that is nearly everything.
pub(super) fn trim(mut object: Object) -> Object {
    object.metadata_mut().managed_fields = None;
    if let Object::Pod(pod) = &mut object
        && pod::is_ready(pod)
        && pod::statuses(pod).all(|(_, status)| status.restart_count == 0)
    {
        let ports = pod::containers(pod).flat_map(|container| container.ports.or_empty()).cloned().collect();
        let spec = pod.spec.take().unwrap_or_default();
        let mut volumes = spec.volumes.unwrap_or_default();
        volumes.retain(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some());
        volumes.shrink_to_fit();
        let containers = vec![Container { ports: Some(ports), ..Container::default() }];
        let ready = PodCondition { type_: "Ready".to_owned(), status: "True".to_owned(), ..PodCondition::default() };
        let (phase, conditions) = (Some("Running".to_owned()), Some(vec![ready]));
        pod.metadata.annotations.iter_mut().for_each(|all| all.retain(|key, _| mentions_kontiki(key)));
        pod.metadata.annotations.take_if(|all| all.is_empty());
        pod.spec =
            Some(PodSpec { node_name: spec.node_name, containers, volumes: Some(volumes), ..PodSpec::default() });
        pod.status = Some(PodStatus { phase, conditions, ..PodStatus::default() });
    }
    object
}
