//! The CustomResourceDefinitions that this server serves, and the catalog that includes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Object, kind::Kind};
use arc_swap::ArcSwap;
use tokio::sync::watch;

use crate::discovery::catalog::{BY_DEFAULT, Catalog};

/// What users defined, as this master's replica has it.
pub(crate) struct CustomResources {
    pub(crate) catalog: ArcSwap<Catalog>,
    pub(crate) definitions: ArcSwap<BTreeMap<String, Arc<Object>>>,
    pub(crate) changes: watch::Sender<u64>,
}

impl CustomResources {
    /// None yet, beside these kinds that are built in.
    pub(crate) fn new(built_in: &Arc<[&'static Kind]>) -> Self {
        let catalog = ArcSwap::from_pointee(Catalog::new(built_in.clone(), Vec::new(), Some(&BY_DEFAULT)));
        Self { catalog, definitions: ArcSwap::default(), changes: watch::Sender::new(0) }
    }

    /// What is served, for documents.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }

    /// All definitions by name.
    pub(crate) fn definitions(&self) -> Arc<BTreeMap<String, Arc<Object>>> {
        self.definitions.load_full()
    }
}
