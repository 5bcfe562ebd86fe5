//! The annotations of a request's audit events, which authorization and admission add to.

use std::{collections::BTreeMap, sync::Arc};

use http::Extensions;
use parking_lot::Mutex;

/// Further annotations of a request are dropped.
const MAX_ANNOTATIONS: usize = 1000;

static NOT_AUDITED: Annotations = Annotations(None);

/// A request extension. Clones share the annotations. For a request that is not audited, it holds nothing.
#[derive(Debug, Clone)]
pub(crate) struct Annotations(Option<Arc<Mutex<BTreeMap<String, String>>>>);

impl Annotations {
    /// For a request that is audited.
    pub(crate) fn new() -> Self {
        Self(Some(Arc::default()))
    }

    /// Those of a request.
    pub(crate) fn of(request: &Extensions) -> &Self {
        request.get().unwrap_or(&NOT_AUDITED)
    }

    pub(crate) fn is_audited(&self) -> bool {
        self.0.is_some()
    }

    /// Adds an annotation; the first value of a key stays. `make` runs only if the request is audited.
    pub(crate) fn add<K: Into<String>, V: Into<String>>(&self, make: impl FnOnce() -> (K, V)) {
        let Some(annotations) = &self.0 else { return };
        let (key, value) = make();
        let mut annotations = annotations.lock();
        if annotations.len() < MAX_ANNOTATIONS {
            annotations.entry(key.into()).or_insert_with(|| value.into());
        }
    }

    /// What was added so far.
    pub(crate) fn snapshot(&self) -> BTreeMap<String, String> {
        self.0.as_ref().map_or_default(|annotations| annotations.lock().clone())
    }
}
