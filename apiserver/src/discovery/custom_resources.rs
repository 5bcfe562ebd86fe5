//! The CustomResourceDefinitions that this server serves, and the catalog that includes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::kind::Kind;
use apimachinery::Object;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::discovery::{
    catalog::{BY_DEFAULT, Catalog, Custom},
    remote::Remote,
};

/// What users defined, as this master's replica has it.
pub(crate) struct CustomResources {
    catalog: ArcSwap<Catalog>,
    /// Held while the catalog is replaced: CRDs and APIServices change independently.
    replacing: Mutex<()>,
    pub(crate) definitions: ArcSwap<BTreeMap<String, Arc<Object>>>,
    pub(crate) changes: watch::Sender<u64>,
}

impl CustomResources {
    /// None yet, beside these kinds that are built in.
    pub(crate) fn new(built_in: &Arc<[&'static Kind]>) -> Self {
        let catalog = ArcSwap::from_pointee(Catalog::new(built_in.clone(), Vec::new(), Some(&BY_DEFAULT)));
        Self { catalog, replacing: Mutex::new(()), definitions: ArcSwap::default(), changes: watch::Sender::new(0) }
    }

    /// What is served, for documents.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }

    /// Shows these custom resources, and no others.
    pub(crate) fn set_custom(&self, custom: Vec<Custom>) {
        let _replacing = self.replacing.lock();
        self.catalog.store(Arc::new(self.catalog().with(custom)));
    }

    /// Shows the aggregated versions that `read` returns. Of two callers, the later one reads later.
    pub(crate) fn set_remote(&self, read: impl FnOnce() -> Vec<Remote>) {
        let _replacing = self.replacing.lock();
        let (catalog, remote) = (self.catalog(), read());
        if catalog.remote() != remote.as_slice() {
            self.catalog.store(Arc::new(catalog.with_remote(remote)));
        }
    }

    /// All definitions by name, without their schemas.
    pub(crate) fn definitions(&self) -> Arc<BTreeMap<String, Arc<Object>>> {
        self.definitions.load_full()
    }
}
