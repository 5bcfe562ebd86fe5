//! What DNS knows beside the Services: the ConfigMap `coredns-custom`, and the names of the nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use client::changes::Change;
use client::event_recorder::Event;
use client::{EventRecorder, SourceEvent};
use corefile::{CONFIG_MAP, Config, Data, Hosts, NAMESPACE};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kontiki_api::node_network::{PROVIDED_ADDRESSES, agent_addresses};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::events::about;
use crate::lists::config_map_events;

/// The ConfigMap's data.
pub(super) type Entries = BTreeMap<String, String>;
/// The internal addresses of each node.
pub(super) type Nodes = BTreeMap<String, Vec<IpAddr>>;

/// Both as they were read, which is `None` before the first list, and as queries need them.
#[derive(Clone, Default)]
pub struct Custom(pub(super) Arc<Parts>);

#[derive(Default)]
pub(super) struct Parts {
    pub(super) entries: watch::Sender<Option<Entries>>,
    pub(super) nodes: watch::Sender<Option<Nodes>>,
    pub(super) config: RwLock<Config>,
    /// Built by the first query after a change, and so never in an agent that has a DNS process.
    node_hosts: Mutex<Option<Hosts>>,
}

impl Custom {
    /// Follows the ConfigMap until it is dropped, and records an Event for what it does not honour.
    pub fn follow(
        self,
        client: kube::Client,
        lists: &dyn crate::lists::Lists,
        recorder: EventRecorder,
    ) -> BoxFuture<'static, ()> {
        let mut events = lists.record(CONFIG_MAP, config_map_events(client, NAMESPACE, CONFIG_MAP));
        Box::pin(async move {
            while let Some(event) = events.next().await {
                let object = match event {
                    SourceEvent::Reset(all, _) => all.into_iter().next(),
                    SourceEvent::Applied(object) => Some(object),
                    SourceEvent::Deleted(..) => None,
                    SourceEvent::Bookmark(_) => continue,
                };
                let map: ConfigMap = object.and_then(|it| client::decode::decode(it.json()).ok()).unwrap_or_default();
                let warnings = self.set_entries(map.data.unwrap_or_default());
                if !warnings.is_empty() {
                    let warning = warning_event(map.metadata.uid, warnings.join("; "));
                    tracing::warn!("ConfigMap {CONFIG_MAP}: {}", warning.message);
                    recorder.record(warning);
                }
            }
        })
    }

    /// Takes over a change of the Nodes.
    pub fn take_nodes(&self, change: &Change<Node>) {
        let (name, addresses) = match change {
            Change::Reset(all) => {
                let nodes = all.iter().map(named).filter(|(_, addresses)| !addresses.is_empty());
                return self.set_nodes(nodes.collect_map());
            }
            Change::Applied(node) => named(node),
            Change::Deleted(node) => (named(node).0, Vec::new()),
        };

        let has_changed = self.0.nodes.send_if_modified(|nodes| match addresses.is_empty() {
            true => nodes.as_mut().is_some_and(|nodes| nodes.remove(&name).is_some()),
            false => nodes.get_or_insert_default().insert(name, addresses.clone()) != Some(addresses),
        });
        if has_changed {
            *self.0.node_hosts.lock() = None;
        }
    }

    /// Returns the warnings, if the entries have changed.
    pub(super) fn set_entries(&self, entries: Entries) -> Vec<String> {
        if self.0.entries.borrow().as_ref() == Some(&entries) {
            return Vec::new();
        }
        let (config, warnings) = Config::parse(entries.iter().map(|(key, text)| (key.as_str(), text.as_str())));
        *self.0.config.write() = config;
        self.0.entries.send_replace(Some(entries));
        warnings
    }

    pub(super) fn set_nodes(&self, nodes: Nodes) {
        self.0.nodes.send_replace(Some(nodes));
        *self.0.node_hosts.lock() = None;
    }

    /// The records of a node's name or address; `None` if it is no node's.
    pub(super) fn find_node(&self, name: &str, kind: &str) -> Option<Vec<Data>> {
        let build = || {
            let mut hosts = Hosts::default();
            for (name, addresses) in self.0.nodes.borrow().iter().flatten() {
                addresses.iter().for_each(|address| _ = hosts.insert(name, *address));
            }
            hosts
        };
        self.0.node_hosts.lock().get_or_insert_with(build).find(name, kind)
    }

    /// Waits until both have been read.
    pub(super) async fn listed(&self) {
        self.0.entries.subscribe().wait_for(Option::is_some).await.ok();
        self.0.nodes.subscribe().wait_for(Option::is_some).await.ok();
    }
}

fn named(node: &Node) -> (String, Vec<IpAddr>) {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let listed = addresses.map(|it| (it.type_.as_str(), it.address.as_str()));
    let provided = node.metadata.annotations.as_ref().and_then(|all| all.get(PROVIDED_ADDRESSES));
    (node.metadata.name.clone().unwrap_or_default(), agent_addresses(provided.map(String::as_str), listed))
}

fn warning_event(uid: Option<String>, message: String) -> Event {
    let about = about::<ConfigMap>(NAMESPACE, CONFIG_MAP, uid);
    Event::warning(about, "DNSConfigIgnored", message)
}
