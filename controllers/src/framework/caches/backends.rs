//! Keeps the [`Backend`] of a pod until the pod changes, so that a Service's reconcile decodes only the pods that are new to it.
//!
//! They are not part of the digest, because only the leader needs them, and only for the pods behind a Service.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::Key;
use client::cache::{Cache, Subscription};
use parking_lot::Mutex;

use super::resources::PODS;
use super::{Cached, Caches, Digest};
use crate::pod_digest::backend::Backend;

/// The key is the address of the cache's entry, which is held so that no other can get that address.
type Known = BTreeMap<usize, (Cached, Arc<Backend>)>;

pub(super) struct Backends {
    pods: Cache<Digest>,
    known: Arc<Mutex<Known>>,
    _subscription: Subscription,
}

impl Backends {
    fn new(pods: Cache<Digest>) -> Self {
        let known = Arc::new(Mutex::new(Known::new()));
        let shared = known.clone();
        let subscription = pods.subscribe(move |change| {
            if let Some(before) = &change.before {
                shared.lock().remove(&Arc::as_ptr(before).addr());
            }
        });
        Self { pods, known, _subscription: subscription }
    }

    fn get(&self, pod: &Cached) -> Option<Arc<Backend>> {
        let address = Arc::as_ptr(pod).addr();
        if let Some((_, backend)) = self.known.lock().get(&address) {
            return Some(backend.clone());
        }
        let backend = Arc::new(Backend::of(&pod.object)?);
        // Nothing would remove a version that has been replaced already. The lock holds back the news of a later change.
        let mut known = self.known.lock();
        if self.pods.get(&Key::of(&pod.object)).is_some_and(|current| Arc::ptr_eq(&current, pod)) {
            known.insert(address, (pod.clone(), backend.clone()));
        }
        Some(backend)
    }
}

impl Caches {
    /// What endpoints are made of. A pod that cannot be read is reported and skipped.
    pub(crate) fn backends(&self, pods: &[Cached]) -> Vec<Arc<Backend>> {
        let backends = self.inner.backends.get_or_init(|| Backends::new(self.of(&PODS)));
        pods.iter().filter_map(|pod| backends.get(pod)).collect()
    }
}

#[cfg(test)]
mod tests {
    use client::source::SourceEvent;
    use serde_json::json;

    use super::*;
    use crate::testing::{caches, see};

    #[test]
    fn a_backend_is_made_once_and_goes_with_its_version() {
        let caches = caches("");
        let version = |revision: &str, address: &str| {
            let metadata = json!({"namespace": "a", "name": "web", "resourceVersion": revision});
            see(
                &caches,
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": {"podIP": address}}),
            );
            caches.of(&PODS).list()
        };
        let kept = || caches.inner.backends.get().unwrap().known.lock().len();
        let old = version("1", "10.0.0.1");
        assert!(Arc::ptr_eq(&caches.backends(&old)[0], &caches.backends(&old)[0]));

        let new = version("2", "10.0.0.2");
        assert_eq!(caches.backends(&old)[0].address("IPv4"), Some("10.0.0.1"));
        assert_eq!(caches.backends(&new)[0].address("IPv4"), Some("10.0.0.2"));
        assert_eq!(kept(), 1);

        caches.of(&PODS).apply(SourceEvent::Reset(Vec::new(), i64::MAX));
        assert_eq!(kept(), 0);
    }
}
