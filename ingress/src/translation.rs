//! Translates Ingress and Gateway API objects to a route table, statuses and warnings.
//!
//! **Translation is pure, and one bad object never affects the routes of another.** A route whose protection cannot be
//! honoured refuses requests; it is never left out, since a less specific route would then take them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;

use crate::route_table::Configuration;

/// Declares parts of API objects as the translation reads them: field names are in camel case, an absent field has its
/// default, and an unknown field is ignored.
macro_rules! api_structs {
    ($($declaration:item)*) => {$(
        #[derive(Debug, Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $declaration
    )*};
}

mod budget;
mod checks;
pub mod gateway;
pub mod ingress;
mod resolver;
#[cfg(test)]
pub(crate) mod testing;

/// The most that the rules of one Ingress or route may take in a table, in bytes of JSON.
const OBJECT_BYTES_MAX: usize = 4 << 20;
/// About what a rule or a host takes in a table, beside the texts that a user chose.
const RULE_BYTES: usize = 400;

/// The result of one object's part of a translation or, if that panics, what the object's owner is told.
fn contained<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    client::panics::catch(work).ok_or_else(|| client::panics::explanation("the translation"))
}

/// The objects that routes refer to, as JSON.
pub trait Cluster {
    /// A Service.
    fn service(&self, namespace: &str, name: &str) -> Option<Bytes>;
    /// The EndpointSlices of a Service.
    fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<Bytes>;
    /// A Secret.
    fn secret(&self, namespace: &str, name: &str) -> Option<Bytes>;
    /// A ConfigMap. Only Gateway API refers to them.
    fn config_map(&self, _namespace: &str, _name: &str) -> Option<Bytes> {
        None
    }
    /// The labels of a namespace.
    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String>;
}

/// The metadata that translation reads.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    /// Empty if the kind has none.
    pub namespace: String,
    /// The name.
    pub name: String,
    /// The UID.
    pub uid: String,
    /// The revision that was read.
    pub resource_version: Option<String>,
    /// The generation of the spec.
    pub generation: i64,
    /// In RFC 3339 and UTC, so that it sorts as text.
    pub creation_timestamp: Option<String>,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    /// Sorts the object first that wins a conflict: the oldest, then by namespace and name.
    fn seniority(&self) -> (Option<&str>, &str, &str) {
        (self.creation_timestamp.as_deref(), &self.namespace, &self.name)
    }
}

/// How a warning about a missing object ends. `kontiki why` recognises such a warning by it.
pub fn does_not_exist(kind: &str, namespace: &str, name: &str) -> String {
    format!("{kind} {namespace}/{name} does not exist")
}

/// An object that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// `Service`, `Secret`, `ConfigMap`, `Gateway` or `ListenerSet`.
    pub kind: &'static str,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Reference {
    fn new(kind: &'static str, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}
