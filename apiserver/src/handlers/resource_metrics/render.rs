//! Encodes NodeMetrics and PodMetrics as objects, lists, tables or metadata.

use std::collections::BTreeMap;

use apimachinery::{
    quantity,
    stored::Header,
    view::{View as _, meta::v1::ObjectMeta},
};
use serde_json::{Value, json};

use crate::{
    discovery::resource_metrics::GROUP,
    remote::node_usage::Usage,
    request::negotiation::Target,
    response::encode::{Include, Show},
};

const META: &str = "meta.k8s.io/v1";

/// A node or a pod with its usage.
pub(super) struct Item<'a> {
    header: &'a Header,
    /// For a pod the sum, with the time and window of its youngest container.
    usage: Usage,
    containers: BTreeMap<String, Usage>,
}

impl<'a> Item<'a> {
    pub(super) fn of_node(header: &'a Header, usage: Usage) -> Self {
        Self { header, usage, containers: BTreeMap::new() }
    }

    pub(super) fn of_pod(header: &'a Header, containers: &BTreeMap<String, Usage>) -> Option<Self> {
        let usage = containers.values().copied().reduce(|sum, one| Usage {
            time: sum.time.min(one.time),
            window: sum.window.min(one.window),
            nano_cores: sum.nano_cores.saturating_add(one.nano_cores),
            working_set_bytes: sum.working_set_bytes.saturating_add(one.working_set_bytes),
        })?;
        Some(Self { header, usage, containers: containers.clone() })
    }

    fn metadata(&self) -> Value {
        let mut metadata = json!({ "name": self.header.name, "creationTimestamp": self.usage.time.to_string() });
        if !self.header.namespace.is_empty() {
            ObjectMeta::edit(&mut metadata).namespace().set(&*self.header.namespace);
        }
        for (key, value) in &self.header.labels {
            ObjectMeta::edit(&mut metadata).labels().insert(key, &**value);
        }
        metadata
    }

    fn partial(&self) -> Value {
        json!({ "kind": "PartialObjectMetadata", "apiVersion": META, "metadata": self.metadata() })
    }

    /// As Go writes a duration of less than a minute; it reads longer ones in this form too.
    fn window(&self) -> String {
        format!("{}s", self.usage.window.as_millis() as f64 / 1e3)
    }
}

fn quantities(usage: &Usage) -> Value {
    let canonical = |text: String| quantity::canonical(&text).unwrap_or(text);
    let cpu = canonical(format!("{}n", usage.nano_cores));
    json!({ "cpu": cpu, "memory": canonical(format!("{}Ki", usage.working_set_bytes.div_ceil(1024))) })
}

/// What the client asked for.
pub(super) struct Form<'a> {
    pub(super) version: &'a str,
    pub(super) of_pods: bool,
    pub(super) target: Target,
    pub(super) show: Show,
}

impl Form<'_> {
    pub(super) fn one(&self, item: &Item<'_>) -> Vec<u8> {
        match self.target {
            Target::Object => self.object(item).to_string().into_bytes(),
            Target::PartialMetadata => item.partial().to_string().into_bytes(),
            Target::Table(_) => self.list(std::slice::from_ref(item)),
        }
    }

    pub(super) fn list(&self, items: &[Item<'_>]) -> Vec<u8> {
        let mut out = match self.target {
            Target::Object => {
                format!(
                    r#"{{"kind":"{}List","apiVersion":"{GROUP}/{}","metadata":{{}},"items":["#,
                    self.kind(),
                    self.version
                )
            }
            Target::PartialMetadata => {
                format!(r#"{{"kind":"PartialObjectMetadataList","apiVersion":"{META}","metadata":{{}},"items":["#)
            }
            Target::Table(version) => {
                let head = format!(r#"{{"kind":"Table","apiVersion":"meta.k8s.io/{version}","metadata":{{}}"#);
                format!(r#"{head},"columnDefinitions":{},"rows":["#, columns())
            }
        };
        // One item at a time: a tree of values for a whole cluster would take many times the memory.
        for (index, item) in items.iter().enumerate() {
            let value = match self.target {
                Target::Object => self.object(item),
                Target::PartialMetadata => item.partial(),
                Target::Table(_) => self.row(item),
            };
            out.push_str(if index == 0 { "" } else { "," });
            out.push_str(&value.to_string());
        }
        out.push_str("]}");
        out.into_bytes()
    }

    fn kind(&self) -> &'static str {
        if self.of_pods { "PodMetrics" } else { "NodeMetrics" }
    }

    fn object(&self, item: &Item<'_>) -> Value {
        let mut object = json!({
            "kind": self.kind(), "apiVersion": format!("{GROUP}/{}", self.version), "metadata": item.metadata(),
            "timestamp": item.usage.time.to_string(), "window": item.window(),
        });
        if self.of_pods {
            let containers =
                item.containers.iter().map(|(name, usage)| json!({ "name": name, "usage": quantities(usage) }));
            object["containers"] = containers.collect();
        } else {
            object["usage"] = quantities(&item.usage);
        }
        object
    }

    fn row(&self, item: &Item<'_>) -> Value {
        let usage = quantities(&item.usage);
        let object = match self.show.include {
            Include::None => Value::Null,
            Include::Metadata => item.partial(),
            Include::Object => self.object(item),
        };
        json!({ "cells": [item.header.name, usage["cpu"], usage["memory"], item.window()], "object": object })
    }
}

fn columns() -> Value {
    let column = |(name, format, description): (&str, &str, &str)| json!({ "name": name, "type": "string", "format": format, "description": description, "priority": 0 });
    let columns = [
        ("Name", "name", "The name of the node or pod."),
        ("cpu", "quantity", "CPU usage, averaged over the window."),
        ("memory", "quantity", "The working set."),
        ("Window", "duration", "The time over which CPU usage is averaged."),
    ];
    columns.into_iter().map(column).collect()
}
